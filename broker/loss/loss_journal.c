/* loss_journal.c - see loss_journal.h. */
#include "broker/loss/loss_journal.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/lib/base/alarm.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/file.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/base/log.h"
#include "broker/lib/expr/json_text.h"
#include "broker/loss/absent_losses.h"
#include "broker/loss/loss_alarm.h"
#include "broker/loss/message_loss.h"

#define JOURNAL "losses.jsonl"
#define OLD_JOURNAL "unsaved_losses.jsonl"

enum { SAVE_COUNTS_S = 60, LINES_MAX = 2 * LOSSES_LISTED_MAX };

struct line {
    uint64_t hash;
    char    *text;
    bool     raises_alarm;
};

/* One state of an alarm. */
struct alarm_stamp {
    uint64_t activated_us, version_ms;
};

static pthread_mutex_t  lock = PTHREAD_MUTEX_INITIALIZER;
static struct file_path path GUARDED_BY(lock); /* empty while the journal is closed */
static struct line      lines[LINES_MAX] GUARDED_BY(lock);
static size_t           line_count GUARDED_BY(lock);
static bool             is_synced[LOSS_KINDS] GUARDED_BY(lock); /* one of the lines will raise this alarm */

static struct {
    const char        *data_dir;
    bool               has_old_name;
    bool               has_lists;   /* at the start */
    bool               has_adopted; /* lists that it does not have yet; a start that fails leaves them in alarms.json */
    bool               has_failed;
    unsigned           age_s;
    struct alarm_stamp saved[LOSS_KINDS];
} file;

static void log_failure(const char *name)
{
    log_limited(LOG_ERROR, NULL, "alarms_not_saved path=%s reason=\"%s\"", name, strerror(errno));
}

/* ---- appending ---- */

static bool append_line(const char *name, const struct line *line)
{
    FILE *out = fopen(name, "ae");
    bool  is_written = out && fprintf(out, "%s\n", line->text) > 0 && fflush(out) == 0;

    if (is_written && line->raises_alarm)
        is_written = fsync(fileno(out)) == 0;
    if (out)
        (void)fclose(out);
    return is_written;
}

/* NULL: the filter is not UTF-8. */
static char *print_line(enum loss_kind kind, const struct loss *loss, struct view filter)
{
    json_t *line = kind == LOSS_CRITICAL
                       ? json_pack("[s, s]", loss->receiver, loss->reason)
                       : json_pack("[s, s, s%]", loss->receiver, loss->reason, filter.len ? filter.p : "", filter.len);
    char *text = json_dumps(line, 0);

    json_decref(line);
    return text;
}

void loss_journal_append(enum loss_kind kind, const struct loss *loss, struct view filter)
{
    uint64_t    names = hash_view(view_of(loss->receiver)) * 3 + hash_view(view_of(loss->reason));
    struct line line = { .hash = names * 3 + hash_view(filter) + kind };
    size_t      limit = kind == LOSS_WARNING ? LINES_MAX / 2 : LINES_MAX; /* warnings leave room for messages_lost */
    size_t      i = 0;

    (void)pthread_mutex_lock(&lock);
    while (i < line_count && lines[i].hash != line.hash)
        i++;
    if (i == line_count && line_count < limit)
        line.text = print_line(kind, loss, filter);
    if (line.text) {
        line.raises_alarm = !is_synced[kind] && loss_alarm_activated_us(kind) == 0;
        is_synced[kind] |= line.raises_alarm;
        lines[line_count++] = line;
        if (path.text[0] && !append_line(path.text, &line))
            log_failure(path.text);
    }
    (void)pthread_mutex_unlock(&lock);
}

size_t loss_journal_length(void)
{
    size_t length;

    (void)pthread_mutex_lock(&lock);
    length = line_count;
    (void)pthread_mutex_unlock(&lock);
    return length;
}

/* ---- rewriting ---- */

static struct alarm_stamp stamp_of(enum loss_kind kind)
{
    return (struct alarm_stamp){ loss_alarm_activated_us(kind), loss_alarm_list(kind)->version_ms };
}

static void print_list(enum loss_kind kind, uint64_t activated_us, struct buffer *out)
{
    json_t *line = json_pack("{s:s, s:I, s:o}", "name", loss_alarm_name(kind), "activate_at", (json_int_t)activated_us,
                             "details", loss_list_to_json(loss_alarm_list(kind), kind));
    char   *text = json_dumps(line, JSON_COMPACT);

    assert(text);
    buffer_printf(out, "%s\n", text);
    free(text);
    json_decref(line);
}

/* With the lock held. */
static void forget_lines(size_t count)
{
    assert(count <= line_count);
    for (size_t i = 0; i < count; i++)
        free(lines[i].text);
    line_count -= count;
    memmove(lines, lines + count, line_count * sizeof(lines[0]));
    memset(is_synced, 0, sizeof(is_synced));
}

/* Workers append meanwhile. They wait only for the last step, and not for the sync of the lists. */
static bool replace_file(struct view lists, size_t listed_lines)
{
    struct file_path draft = file_join(file.data_dir, JOURNAL ".new");
    bool             is_written = file_write_draft(draft.text, lists, 0666) == ST_OK;

    (void)pthread_mutex_lock(&lock);
    for (size_t i = listed_lines; is_written && i < line_count; i++)
        is_written = append_line(draft.text, &lines[i]);
    is_written = is_written && rename(draft.text, path.text) == 0;
    if (is_written)
        forget_lines(listed_lines);
    else
        log_failure(path.text);
    (void)pthread_mutex_unlock(&lock);
    return is_written && file_sync_folder(file.data_dir) == ST_OK;
}

/* Not at the start, which may fail because another process has the data folder. */
static void rename_old_file(void)
{
    struct file_path renamed = file_join(file.data_dir, JOURNAL);

    (void)pthread_mutex_lock(&lock);
    if (rename(path.text, renamed.text) == 0 || errno == ENOENT) {
        path = renamed;
        file.has_old_name = false;
    }
    (void)pthread_mutex_unlock(&lock);
}

void loss_journal_save(size_t listed_lines, bool is_last)
{
    struct buffer lists = { 0 };
    bool          is_due = is_last || ++file.age_s >= SAVE_COUNTS_S;
    bool          must_save = (is_due && file.has_failed) || (!is_last && file.has_adopted);

    if (file.has_old_name && !is_last)
        rename_old_file();
    for (enum loss_kind kind = 0; kind < LOSS_KINDS; kind++) {
        struct alarm_stamp now = stamp_of(kind), saved = file.saved[kind];

        must_save |= now.activated_us != saved.activated_us || (is_due && now.version_ms != saved.version_ms);
    }
    if (!must_save)
        return;
    for (enum loss_kind kind = 0; kind < LOSS_KINDS; kind++) {
        file.saved[kind] = stamp_of(kind);
        print_list(kind, file.saved[kind].activated_us, &lists);
    }
    file.has_failed = !replace_file(buffer_view(&lists), listed_lines); /* a full disk is a common cause of losses */
    file.has_adopted = false;
    file.age_s = 0;
    buffer_fini(&lists);
}

/* ---- reading ---- */

static void restore_list(const json_t *line)
{
    enum loss_kind   kind = loss_alarm_kind(json_text_at(line, "name"));
    struct loss_list list = loss_list_from_json(json_object_get(line, "details"));

    if (kind == LOSS_KINDS)
        return;
    loss_alarm_restore(kind, &list, (uint64_t)json_integer_value(json_object_get(line, "activate_at")));
    file.saved[kind] = stamp_of(kind);
    file.has_lists = true;
}

/* A crash may have cut the last line. */
static void read_lines(FILE *in)
{
    json_t *line;

    while ((line = json_loadf(in, JSON_DISABLE_EOF_CHECK, NULL)) != NULL) {
        const char *receiver, *reason, *filter;

        if (json_unpack(line, "[s, s, s]", &receiver, &reason, &filter) == 0)
            absent_losses_report((struct absent_loss){ .receiver = view_of(receiver), .filter = view_of(filter), .reason = reason });
        else if (json_unpack(line, "[s, s]", &receiver, &reason) == 0)
            message_loss_announce(view_of(receiver), reason, 0);
        else
            restore_list(line);
        json_decref(line);
    }
}

void loss_journal_open(const char *data_dir)
{
    bool             has_old_name = file_exists(file_join(data_dir, OLD_JOURNAL).text);
    struct file_path name = file_join(data_dir, has_old_name ? OLD_JOURNAL : JOURNAL);
    FILE            *in;

    file.data_dir = data_dir;
    file.has_old_name = has_old_name;
    in = fopen(name.text, "re");
    if (in) {
        read_lines(in);
        (void)fclose(in);
    }
    (void)pthread_mutex_lock(&lock);
    path = name;
    (void)pthread_mutex_unlock(&lock);
}

/* Before release 0.7.0, session_expired listed no losses, and ended with the process. */
bool loss_journal_adopt(const struct alarm *a)
{
    enum loss_kind   kind = loss_alarm_kind(a->name);
    struct loss_list list = loss_list_from_json(a->details);
    bool             is_active = a->deactivated_us == 0 && list.count > 0;

    if (kind == LOSS_KINDS)
        return false;
    if (!is_active) /* its version tells a cleared alarm from one that this volume has never had */
        list = (struct loss_list){ .version_ms = list.version_ms };
    if (!file.has_lists && loss_alarm_list(kind)->count == 0) {
        loss_alarm_restore(kind, &list, a->activated_us);
        file.saved[kind] = stamp_of(kind);
        file.has_adopted = true;
    }
    return is_active;
}

void loss_journal_close(void)
{
    (void)pthread_mutex_lock(&lock);
    forget_lines(line_count);
    path.text[0] = '\0';
    (void)pthread_mutex_unlock(&lock);
    memset(&file, 0, sizeof(file));
}
