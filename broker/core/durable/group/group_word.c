/* group_word.c - words about shared groups, to bytes and back, and to whom they are for. */
#include "broker/core/durable/group/group_word.h"

#include <stdlib.h>

#include "broker/core/broker.h"
#include "broker/core/durable/durable.h"
#include "broker/core/durable/group/group_desk.h"
#include "broker/core/durable/group/group_served.h"
#include "broker/core/peers/nodes.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/message.h"

static void put(struct buffer *b, const struct group_word *word)
{
    put_le(b, word->kind, 1);
    put_le(b, word->flag, 1);
    put_le(b, word->room, 2);
    put_le(b, word->shard, 2);
    put_le(b, word->group, 8);
    put_le(b, word->member, 8);
    put_le(b, word->fid, 8);
    put_le(b, word->n, 8);
    put_le(b, word->assigned, 8);
}

static bool get(struct cursor *c, struct group_word *word)
{
    word->kind = (uint8_t)read_le(c, 1);
    word->flag = read_le(c, 1) != 0;
    word->room = (uint16_t)read_le(c, 2);
    word->shard = (uint16_t)read_le(c, 2);
    word->group = read_le(c, 8);
    word->member = read_le(c, 8);
    word->fid = read_le(c, 8);
    word->n = read_le(c, 8);
    word->assigned = read_le(c, 8);
    return !cursor_failed(c) && cursor_left(c) == 0;
}

static void hear(struct worker *w, uint64_t from, const struct group_word *word, struct message *m)
{
    if (!w->durable)    /* the node stops */
        return;
    if (word->kind == WORD_ASK)
        group_served_asked(w, from, word);
    else if (word->kind == WORD_GIVE && m)
        group_served_given(w, from, word, m);
    else
        group_desks_hear(w, from, word);
}

/* ---- to this node's own ---- */

struct own_word {
    struct group_word word;
    struct message   *message;    /* one reference, or NULL */
};

static void open_own(struct worker *w, void *arg)
{
    struct own_word *own = arg;

    hear(w, w->broker->durable->site, &own->word, own->message);
    message_unref(own->message);
    free(own);
}

static void tell_self(struct worker *w, const struct group_word *word, struct message *m)
{
    struct own_word *own = mem_alloc(sizeof(*own));

    *own = (struct own_word){ *word, m ? message_ref(m) : NULL };
    worker_call(w, open_own, own);
}

/* ---- to others ---- */

void group_tell(struct worker *w, uint64_t site, const struct group_word *word, struct message *m)
{
    struct buffer b;

    if (site == w->broker->durable->site) {
        tell_self(w, word, m);
        return;
    }
    buffer_init(&b);
    put(&b, word);
    nodes_tell_of_group(w, site, buffer_view(&b), m);
    buffer_fini(&b);
}

bool group_heard(struct worker *w, uint64_t from, struct view bytes, struct message *m)
{
    struct cursor     c = cursor_of(bytes);
    struct group_word word;

    if (!get(&c, &word))
        return false;
    hear(w, from, &word, m);
    return true;
}
