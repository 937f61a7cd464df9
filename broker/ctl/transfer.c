/* transfer.c - see transfer.h. */
#include "broker/ctl/transfer.h"

#include <errno.h>
#include <inttypes.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/admin/access/node_path.h"
#include "broker/ctl/command.h"
#include "broker/ctl/descriptor.h"
#include "broker/ctl/path_words.h"
#include "broker/ctl/safe_copy.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/base/random.h"

enum { ABANDONED_AFTER_S = 60 };

struct invocation {
    char          *words[CTL_WORDS_MAX + 1];
    int            count;
    char           data_dir[FILE_PATH_MAX];
    int            data_folder;
    struct stat    node; /* of its socket. On an ID-mapped mount, the node's files have another owner than its process. */
    struct buffer *answer;
};

/* One path of an invocation. */
struct transfer {
    struct invocation *of;
    int                position;
    enum ctl_path_use  use;
    char               path[FILE_PATH_MAX];       /* the caller's, without a final slash */
    char               own_folder[FILE_PATH_MAX]; /* that holds the caller's file */
    int                folder;                    /* in the data folder; locked while it is in use */
    char               name[40];                  /* of `folder` */
};

static int run_from(struct invocation *v, int position);

/* Reports errno in place of the node's answer, and returns the exit code. */
static int fail_to(const struct invocation *v, const char *action, const char *path)
{
    const char *cause = strerror(errno);
    struct ctl_reply reply = { .exit_code = 1 };

    buffer_printf(&reply.text, "Error: cannot %s %s: %s.\n", action, path, cause);
    for (int i = 0; i < v->count; i++) {
        if (strcmp(v->words[i], "--json") == 0)
            ctl_make_json(&reply);
    }
    buffer_fini(v->answer);
    *v->answer = reply.text;
    return reply.exit_code;
}

/* ---- the transfer folder ---- */

static bool give_to_node(const struct transfer *t, int fd, const char *name)
{
    const struct stat *node = &t->of->node;

    return node->st_uid == geteuid() ||
           fchownat(fd, name, node->st_uid, node->st_gid, AT_EMPTY_PATH | AT_SYMLINK_NOFOLLOW) == 0;
}

/* The node's user cannot enter the folder until it is given to the node. */
static bool make_folder(struct transfer *t)
{
    struct stat st;

    (void)snprintf(t->name, sizeof(t->name), CTL_TRANSFER_PREFIX "%016" PRIx64, random_u64());
    if (mkdirat(t->of->data_folder, t->name, 0700) != 0)
        return false;
    t->folder = openat(t->of->data_folder, t->name, SAFE_FOLDER_FLAGS);
    if (t->folder < 0 || fstat(t->folder, &st) != 0)
        return false;
    (void)flock(t->folder, LOCK_EX | LOCK_NB);
    errno = EPERM;
    return st.st_uid == geteuid();
}

/* An interrupted `ctl` leaves its folder behind, possibly with a whole backup in it. */
static bool remove_if_abandoned(int data_folder, const char *name, UNUSED void *arg)
{
    struct stat st;
    int         folder;

    if (!view_starts_with(view_of(name), VIEW(CTL_TRANSFER_PREFIX)))
        return true;
    folder = openat(data_folder, name, SAFE_FOLDER_FLAGS);
    if (folder >= 0 && fstat(folder, &st) == 0 && (uint64_t)st.st_mtime + ABANDONED_AFTER_S < clock_unix_ms() / 1000 &&
        flock(folder, LOCK_EX | LOCK_NB) == 0)
        (void)safe_remove_entry(data_folder, name, NULL);
    return close_with(folder, true);
}

/* ---- inputs and outputs ---- */

static void replace_all(struct buffer *in, const char *old, const char *new)
{
    struct buffer out = { 0 };
    struct view   text = buffer_view(in);

    for (const char *at; text.len > 0 && (at = memmem(text.p, text.len, old, strlen(old))) != NULL;) {
        buffer_printf(&out, "%.*s%s", (int)(at - text.p), text.p, new);
        text = view_skip(text, (size_t)(at - text.p) + strlen(old));
    }
    buffer_append_view(&out, text);
    buffer_fini(in);
    *in = out;
}

/* The copy has the name of the original, so only the folder differs in the node's answer. */
static int run_with_copy(struct transfer *t)
{
    struct invocation *v = t->of;
    struct file_path   folder = file_join(v->data_dir, t->name);
    int                code;

    if (!give_to_node(t, t->folder, ""))
        return fail_to(v, "give the node", folder.text);
    free(v->words[t->position]);
    v->words[t->position] =
        mem_strdup(t->use == CTL_PATH_OUTPUT_FOLDER ? folder.text : file_join(folder.text, basename(t->path)).text);
    code = run_from(v, t->position + 1);
    replace_all(v->answer, folder.text, strcmp(t->own_folder, "/") == 0 ? "" : t->own_folder);
    return code;
}

static int run_with_input(struct transfer *t)
{
    int from = open(t->path, O_RDONLY | O_CLOEXEC), to;

    if (from < 0)
        return fail_to(t->of, "read", t->path);
    to = openat(t->folder, basename(t->path), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (!close_with(from, close_with(to, to >= 0 && safe_copy_bytes(from, to) && give_to_node(t, to, ""))))
        return fail_to(t->of, "give the node a copy of", t->path);
    return run_with_copy(t);
}

/* The destination is checked first, so that no backup is made in vain. */
static int run_with_output(struct transfer *t)
{
    int to = open(t->own_folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC), code;

    if (to < 0 || access(t->own_folder, W_OK | X_OK) != 0) {
        code = fail_to(t->of, "write in", t->own_folder);
    } else if (t->use == CTL_PATH_OUTPUT && file_exists(t->path)) {
        errno = EEXIST;
        code = fail_to(t->of, "create", t->path);
    } else {
        code = run_with_copy(t);
        if (code == 0 && !safe_copy_entries(t->folder, t->of->node.st_uid, to))
            code = fail_to(t->of, "copy the result to", t->path);
    }
    (void)close_with(to, true);
    return code;
}

/* ---- files that stay open ---- */

/* The path may be in a folder that others can write, so only a plain file of the caller will do. */
static int open_for_appending(const char *path)
{
    int         fd = open(path, O_RDWR | O_CREAT | O_APPEND | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);
    struct stat st;

    if (fd < 0 || (fstat(fd, &st) == 0 && S_ISREG(st.st_mode) && st.st_uid == geteuid() && st.st_nlink == 1))
        return fd;
    (void)close(fd);
    errno = EPERM;
    return -1;
}

static void insert_word(struct invocation *v, int position, const char *word)
{
    assert((size_t)v->count < ARRAY_LEN(v->words));
    for (int i = v->count++; i > position; i--)
        v->words[i] = v->words[i - 1];
    v->words[position] = mem_strdup(word);
}

static int run_with_offer(struct transfer *t, int file)
{
    struct ctl_descriptor_offer offer = { .file = file };
    char                        text[80];
    int                         code;

    (void)snprintf(text, sizeof(text), "/proc/self/fd/%d", t->folder);
    offer.listener = ctl_socket_listen(text);
    if (offer.listener >= 0 && give_to_node(t, t->folder, CTL_SOCKET) && give_to_node(t, t->folder, "") &&
        ctl_descriptor_offer_start(&offer)) {
        (void)snprintf(text, sizeof(text), CTL_DESCRIPTOR_OPTION "%s", t->name);
        insert_word(t->of, t->position + 1, text);
        code = run_from(t->of, t->position + 1);
        ctl_descriptor_offer_stop(&offer);
    } else {
        code = fail_to(t->of, "give the node", t->path);
    }
    (void)close_with(offer.listener, true);
    return code;
}

static int run_with_open_file(struct transfer *t)
{
    bool is_new = !file_exists(t->path);
    int  file = open_for_appending(t->path), code;

    if (file < 0)
        return fail_to(t->of, "write", t->path);
    code = run_with_offer(t, file);
    (void)close(file);
    if (code != 0 && is_new)
        (void)unlink(t->path);
    return code;
}

/* ---- the command ---- */

static int run_with_transfer(struct invocation *v, int position, enum ctl_path_use use)
{
    struct transfer t = { .of = v, .position = position, .use = use, .folder = -1 };
    int             code;

    (void)snprintf(t.path, sizeof(t.path), "%s", v->words[position]);
    for (size_t len = strlen(t.path); len > 1 && t.path[len - 1] == '/'; len--)
        t.path[len - 1] = '\0';
    file_parent(use == CTL_PATH_OUTPUT_FOLDER ? file_join(t.path, "file").text : t.path, t.own_folder);
    if (!make_folder(&t))
        code = fail_to(v, "create a folder in", v->data_dir);
    else if (use == CTL_PATH_INPUT)
        code = run_with_input(&t);
    else
        code = use == CTL_PATH_APPENDED ? run_with_open_file(&t) : run_with_output(&t);
    (void)safe_remove_entry(v->data_folder, t.name, NULL);
    (void)close_with(t.folder, true);
    return code;
}

/* Runs the command, with a transfer for each path from `position` on. Returns the exit code. */
static int run_from(struct invocation *v, int position)
{
    int fd;

    for (int i = position; i < v->count; i++) {
        enum ctl_path_use use = ctl_path_use(v->words, v->count, i);

        if (use != CTL_PATH_NONE && use != CTL_PATH_TEXT)
            return run_with_transfer(v, i, use);
    }
    fd = ctl_socket_connect(v->data_dir);
    return fd < 0 ? fail_to(v, "reach the node in", v->data_dir) : ctl_ask(fd, v->count, v->words, v->answer);
}

static int run_with_transfers(struct invocation *v, const char *data_dir)
{
    int code;

    buffer_clear(v->answer);
    v->data_folder = realpath(data_dir, v->data_dir) ? open(v->data_dir, SAFE_FOLDER_FLAGS) : -1;
    if (v->data_folder < 0 || fstatat(v->data_folder, CTL_SOCKET, &v->node, AT_SYMLINK_NOFOLLOW) != 0) {
        code = fail_to(v, "open", data_dir);
    } else {
        (void)safe_each_entry(v->data_folder, remove_if_abandoned, NULL);
        code = run_from(v, 0);
    }
    (void)close_with(v->data_folder, true);
    return code;
}

/* A pipe or a here-document has a name such as /dev/stdin, under which the node would open a file of its own. */
static bool is_nameless_file(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && (S_ISFIFO(st.st_mode) || st.st_nlink == 0);
}

/* After a partial change, the refusal is another node's. */
static bool refuses_path(struct view answer)
{
    return answer.len > 0 && memmem(answer.p, answer.len, CTL_PATH_ADVICE, strlen(CTL_PATH_ADVICE)) &&
           !memmem(answer.p, answer.len, CTL_PARTIAL_CHANGE, strlen(CTL_PARTIAL_CHANGE));
}

int ctl_ask_with_files(int fd, const char *data_dir, int count, char *const *words, struct buffer *answer)
{
    struct invocation v = { .count = count, .answer = answer };
    bool              has_path = false, needs_transfer = false;
    int               code = 1;

    if (count > (int)CTL_WORDS_MAX)
        return ctl_ask(fd, count, words, answer); /* the node refuses it */
    for (int i = 0; i < count; i++) {
        enum ctl_path_use use = ctl_path_use(words, count, i);

        v.words[i] = ctl_word_for_node(words, count, i);
        has_path |= use != CTL_PATH_NONE;
        needs_transfer |= use == CTL_PATH_INPUT && is_nameless_file(words[i]);
    }
    if (needs_transfer)
        (void)close(fd);
    else
        code = ctl_ask(fd, count, v.words, answer);
    if (needs_transfer || (has_path && code != 0 && refuses_path(buffer_view(answer))))
        code = run_with_transfers(&v, data_dir);
    for (int i = 0; i < v.count; i++)
        free(v.words[i]);
    return code;
}
