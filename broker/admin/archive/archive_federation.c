/* archive_federation.c - see archive_federation.h. */
#include "broker/admin/archive/archive_federation.h"

#include <inttypes.h>
#include <stdlib.h>

#include "bridge/federation/lanes/backlog_archive.h"
#include "broker/admin/routing/base64_json.h"
#include "broker/lib/base/base64.h"
#include "broker/lib/expr/json_text.h"

struct decoded_piece {
    struct fed_backlog_piece piece;
    struct buffer            state, records, payload;
    unsigned long            messages;
};

struct line_writer {
    archive_line_fn *put;
    void            *arg;
    unsigned long   *messages;
};

static json_t *line_of_piece(const struct fed_backlog_piece *piece)
{
    const struct lane_target *t = &piece->target;
    json_t                   *peer = json_sprintf("%016" PRIx64, t->peer);

    if (piece->state.len)
        return json_pack("{s:{s:o, s:o}}", "federation_queue", "peer", peer, "state", base64_json(piece->state));
    return json_pack("{s:{s:o, s:i, s:b, s:I, s:I, s:o, s:o}}", "federation_queue", "peer", peer, "lane", (int)t->lane,
                     "latest_per_topic", t->tracks_topics, "timeline", (json_int_t)t->timeline, "first",
                     (json_int_t)piece->first, "records", base64_json(piece->records), "payload",
                     base64_json(piece->payload));
}

static bool put_piece(void *arg, const struct fed_backlog_piece *piece)
{
    const struct line_writer *w = arg;

    return fed_backlog_piece_check(piece, w->messages) && w->put(w->arg, line_of_piece(piece));
}

bool archive_federation_export(struct broker *b, archive_line_fn *put, void *arg, unsigned long *messages)
{
    return fed_backlog_export(b, put_piece, &(struct line_writer){ put, arg, messages });
}

/* Call decoded_fini() whatever it returns. */
static bool decode_piece(const json_t *o, struct decoded_piece *d)
{
    *d = (struct decoded_piece){ .piece.first = json_unsigned_at(o, "first") };
    if (json_view_at(o, "peer").len == 0 || json_unsigned_at(o, "lane") >= LANES ||
        !base64_read(json_view_at(o, "state"), &d->state) || !base64_read(json_view_at(o, "records"), &d->records) ||
        !base64_read(json_view_at(o, "payload"), &d->payload))
        return false;
    d->piece.target = (struct lane_target){ .peer = strtoull(json_text_at(o, "peer"), NULL, 16),
                                            .lane = (enum lane)json_unsigned_at(o, "lane"),
                                            .tracks_topics = json_is_true(json_object_get(o, "latest_per_topic")),
                                            .timeline = json_unsigned_at(o, "timeline") & LANE_TIMELINE_MASK };
    d->piece.state = buffer_view(&d->state);
    d->piece.records = buffer_view(&d->records);
    d->piece.payload = buffer_view(&d->payload);
    return fed_backlog_piece_check(&d->piece, &d->messages);
}

static void decoded_fini(struct decoded_piece *d)
{
    buffer_fini(&d->state);
    buffer_fini(&d->records);
    buffer_fini(&d->payload);
}

bool archive_federation_check(const json_t *fields, unsigned long *messages)
{
    struct decoded_piece d;
    bool                 is_valid = decode_piece(fields, &d);

    *messages += d.messages;
    decoded_fini(&d);
    return is_valid;
}

enum status archive_federation_import(struct broker *b, const json_t *fields, unsigned long *messages,
                                      unsigned long *refused)
{
    struct decoded_piece d;
    unsigned long        left_out = 0;
    enum status          st = decode_piece(fields, &d) ? fed_backlog_import(b, &d.piece, &left_out) : ST_CORRUPT;

    if (st == ST_OK) {
        *messages += d.messages - left_out;
        *refused += left_out;
    }
    decoded_fini(&d);
    return st;
}
