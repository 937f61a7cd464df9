/* ledger.c - one line is one fprintf(), which stdio makes atomic among threads. */
#include "loadtest/plantsim/ledger.h"

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <sys/stat.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "loadtest/plantsim/payload.h"

#define LINE "%s,%s,%s,%u,%" PRIu64 ",%d,%" PRIu64 ",%" PRIu32 ",%zu\n"

const char *const ledger_event_names[LEDGER_EVENTS] = { "offered", "acked", "refused", "missed", "received" };

bool ledger_open(struct ledger *l, const char *folder)
{
    char path[PATH_MAX];

    if (mkdir(folder, 0777) != 0 && errno != EEXIST)
        return plantsim_error("cannot create %s: %s", folder, strerror(errno));
    for (l->boot = 1; l->boot <= UINT16_MAX; l->boot++) {
        (void)snprintf(path, sizeof(path), "%s/boot-%u.csv", folder, l->boot);
        l->file = fopen(path, "wxe");
        if (l->file)
            return fputs(LEDGER_HEADER, l->file) >= 0;
        if (errno != EEXIST)
            break;
    }
    return plantsim_error("cannot create %s: %s", path, strerror(errno));
}

bool ledger_sync(struct ledger *l)
{
    if (fflush(l->file) != 0 || ferror(l->file) || fdatasync(fileno(l->file)) != 0)
        return plantsim_error("cannot write the ledger: %s", strerror(errno));
    return true;
}

bool ledger_close(struct ledger *l)
{
    bool is_written = ledger_sync(l);

    return fclose(l->file) == 0 && is_written;
}

void ledger_note(struct ledger *l, enum ledger_event event, const struct stream *s, uint64_t seq, uint64_t unix_us,
                 const void *payload, size_t len)
{
    (void)fprintf(l->file, LINE, ledger_event_names[event], message_class_name(s->class), s->topic, l->boot, seq,
                  s->qos, unix_us, len ? plant_checksum(payload, len) : 0, len);
}

bool ledger_note_received(struct ledger *l, const char *topic, int qos, const void *payload, size_t len, uint64_t *seq)
{
    size_t   topic_len = strspn(topic, "abcdefghijklmnopqrstuvwxyz0123456789_-/");
    unsigned boot;

    if (topic[topic_len] || topic_len >= MAX_TOPIC || !payload_identify(payload, len, &boot, seq))
        return false;
    (void)fprintf(l->file, LINE, ledger_event_names[LEDGER_RECEIVED], "", topic, boot, *seq, qos, clock_unix_us(),
                  plant_checksum(payload, len), len);
    return true;
}
