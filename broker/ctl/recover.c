/*
 * recover.c - `cluster recover`: said on the machine of the node, which may be waiting for nodes that will never come.
 *
 * A file in its store says so (cluster/membership/orders.h); a node that runs sees it within a second, and restarts. While the others are
 * there that would make two clusters of one, so the node is asked first.
 */
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/clock.h"
#include "broker/lib/expr/json_text.h"

enum { RECOVERY_MS = 120000, LOOK_MS = 100 };

static const char warning[] =
    "This node goes on alone, as a new cluster, with what it has. Do it on the node that has most, and only when so "
    "many\n"
    "others are lost for good that the rest is no majority.\n"
    "  Lost is what only the others had: messages, sessions and settings that were acknowledged and had not come "
    "here.\n"
    "  A node that is merely cut off hears no more than this one: look whether the others run. If they do, there will "
    "be\n"
    "two clusters, and neither keeps what the other promises.\n"
    "  The other nodes are refused from now on. To come back, each needs an empty data folder.\n";
static const char usage[] = "cluster recover [--yes --lose-what-others-have] [--although-others-answer]";

/* `wanted` ends with a line feed. */
static bool cluster_file_has(const char *data_dir, const char *wanted)
{
    char  path[4096], line[256];
    FILE *f;
    bool  found = false;

    (void)snprintf(path, sizeof(path), "%s/store/cluster", data_dir);
    f = fopen(path, "re");
    while (f && fgets(line, sizeof(line), f))
        found |= strcmp(line, wanted) == 0;
    if (f)
        (void)fclose(f);
    return found;
}

struct options {
    bool sure;
    bool loses;       /* what only the others have */
    bool although;    /* others answer */
};

/* One word is soon said, and nobody can know from here that a silent node is lost. */
static bool confirmed(const struct options *o)
{
    char answer[16] = "";

    if (o->sure && o->loses)
        return true;
    if (!isatty(STDIN_FILENO)) {
        (void)printf("Nothing was done: say --yes --lose-what-others-have.\n");
        return false;
    }
    (void)printf("Type lose to do it, and lose what only the others have: ");
    (void)fflush(stdout);
    if (fgets(answer, sizeof(answer), stdin) && strcmp(answer, "lose\n") == 0)
        return true;
    (void)printf("Nothing was done.\n");
    return false;
}

static bool read_options(int count, char *const *words, struct options *out)
{
    *out = (struct options){ 0 };
    for (int i = 0; i < count; i++) {
        if (strcmp(words[i], "--yes") == 0)
            out->sure = true;
        else if (strcmp(words[i], "--lose-what-others-have") == 0)
            out->loses = true;
        else if (strcmp(words[i], "--although-others-answer") == 0)
            out->although = true;
        else
            return false;
    }
    return true;
}

/* An open port may be that of a node with an empty volume. A node that waits at its start knows its peers by their IDs. */
static bool members_returned_empty(const char *data_dir, struct buffer *known)
{
    static char *const question[] = { "cluster", "nodes", "--json" };
    int                fd = ctl_socket_connect(data_dir);
    struct buffer      text = { 0 };
    json_t            *nodes = NULL, *node;
    size_t             all, connected = 0;
    json_int_t         empty;

    if (fd >= 0 && ctl_ask(fd, ARRAY_LEN(question), question, &text) == 0)
        nodes = json_loadb(buffer_view(&text).p, buffer_len(&text), 0, NULL);
    json_array_foreach(json_object_get(nodes, "data"), all, node)
        connected += json_is_true(json_object_get(node, "running"));
    empty = json_integer_value(json_object_get(nodes, "empty_nodes"));
    json_decref(nodes);
    buffer_fini(&text);
    if (all == 0 || empty == 0 || connected * 2 > all)
        return false;
    buffer_printf(known, "%zu of %zu members are connected, this one included, and %lld nodes have an empty store",
                  connected, all, empty);
    return true;
}

/* A node that does not run, or waits for the others at its start, cannot say. */
static bool may_recover(const char *data_dir, ctl_majority_fn *majority, struct buffer *known)
{
    static char *const question[] = { "cluster", "recover" };
    int                fd = ctl_socket_connect(data_dir);
    int                code = fd >= 0 ? ctl_ask(fd, ARRAY_LEN(question), question, known) : CTL_EXIT_STARTING;
    bool               lost;

    if (code != CTL_EXIT_STARTING)
        return code == 0;
    buffer_clear(known);
    lost = members_returned_empty(data_dir, known) || !majority(data_dir, known);
    if (!lost && fd < 0)
        buffer_printf(known, ". If they have lost their data, start this node and repeat the command");
    buffer_printf(known, "\n");
    return lost;
}

static bool others_are_lost(const char *data_dir, ctl_majority_fn *majority)
{
    struct buffer known;
    bool          lost;

    buffer_init(&known);
    lost = may_recover(data_dir, majority, &known);
    if (lost)
        (void)printf("What is known: %.*s", VIEW_ARG(buffer_view(&known)));
    else
        (void)printf("Error: nothing was done, since this would make two clusters of one: %.*s"
                     "The others must be lost for good before one goes on alone. --although-others-answer does it all "
                     "the same.\n",
                     VIEW_ARG(buffer_view(&known)));
    buffer_fini(&known);
    return lost;
}

static bool has_started(const char *data_dir)
{
    static char *const question[] = { "broker" };
    int                fd = ctl_socket_connect(data_dir);
    struct buffer      answer;
    bool               started;

    buffer_init(&answer);
    started = fd >= 0 && ctl_ask(fd, ARRAY_LEN(question), question, &answer) == 0;
    buffer_fini(&answer);
    return started;
}

/* The order goes when the node has restarted, and `recovers` when its metadata group has removed the lost nodes. */
static int wait_for_recovery(const char *data_dir, const char *order_path)
{
    uint64_t until_ms = clock_monotonic_ms() + RECOVERY_MS;

    (void)printf("The node restarts and recovers now.\n");
    (void)fflush(stdout);
    while (access(order_path, F_OK) == 0 || cluster_file_has(data_dir, "recovers=1\n") || !has_started(data_dir)) {
        if (clock_monotonic_ms() >= until_ms) {
            (void)printf("Error: the node has not recovered within %d s: see its log.\n", RECOVERY_MS / 1000);
            return 1;
        }
        (void)poll(NULL, 0, LOOK_MS);
    }
    (void)printf("The node has recovered, and is a cluster of its own.\n");
    return 0;
}

static int order(const char *data_dir)
{
    bool runs = ctl_client_pid(data_dir) > 0;
    char path[4096];
    int  fd;

    (void)snprintf(path, sizeof(path), "%s/store/recover", data_dir);
    fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || fsync(fd) != 0) {
        (void)printf("Error: %s: %s\n", path, strerror(errno));
        return 1;
    }
    (void)close(fd);
    if (runs)
        return wait_for_recovery(data_dir, path);
    (void)printf("The node does not run: it recovers when it is started.\n");
    return 0;
}

int ctl_recover(const char *data_dir, ctl_majority_fn *majority, int count, char *const *options)
{
    struct options o;

    if (!read_options(count, options, &o)) {
        (void)printf("Error: %s\n", usage);
        return 1;
    }
    if (!cluster_file_has(data_dir, "state=member\n")) {
        (void)printf("Error: the node of %s belongs to no cluster.\n", data_dir);
        return 1;
    }
    if (!o.although && !others_are_lost(data_dir, majority))
        return 1;
    (void)fputs(warning, stdout);
    return confirmed(&o) ? order(data_dir) : 1;
}

/* The node's side only says whether it may be done: the order is given on its machine, not over HTTP. */
void ctl_cluster_recover(const struct ctl_request *r, struct ctl_reply *reply)
{
    json_t *answer;

    if (!ctl_rest(r, reply, &answer, "GET", NULL, "/ctl/majority"))
        return;
    reply->exit_code = json_is_true(json_object_get(answer, "hears_majority"));
    buffer_printf(&reply->text, "%s%s\n", json_text_at(answer, "evidence"),
                  reply->exit_code ? ""
                                   : "; it is done on the machine of the node, by `mainspring ctl cluster recover`");
    json_decref(answer);
}
