/* group_leave.c - see group_leave.h. */
#include "broker/core/durable/group/group_leave.h"

#include <stdlib.h>

#include "broker/core/durable/group/group_place.h"
#include "broker/core/durable/group/log_group_parts.h"
#include "broker/core/durable/shard_far.h"
#include "broker/core/worker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/base/mem.h"
#include "storage/shard/client/client_command.h"

static const uint64_t SOMEBODY = UINT64_MAX;

struct group_leave {
    unsigned refs;        /* the desk's, and one of each question */
    bool     is_over;     /* the desk's has gone */
    unsigned count;
    uint64_t tokens[];    /* [count]: as the last look found nobody; or SOMEBODY; 0: no such filter, or no look yet */
};

struct look {
    struct far_question question;
    struct group_leave *leave;
    unsigned            place;
    uint64_t            fid;
};

struct group_leave *group_leave_new(unsigned place_count)
{
    struct group_leave *l = mem_zalloc(sizeof(*l) + place_count * sizeof(l->tokens[0]));

    l->refs = 1;
    l->count = place_count;
    return l;
}

static void unref(struct group_leave *l)
{
    if (--l->refs == 0)
        free(l);
}

void group_leave_free(struct group_leave *l)
{
    if (!l)
        return;
    l->is_over = true;
    unref(l);
}

bool group_leave_found_nobody(const struct group_leave *l)
{
    bool is_there = false;

    for (unsigned i = 0; i < l->count; i++) {
        if (l->tokens[i] == SOMEBODY)
            return false;
        is_there |= l->tokens[i] != 0;
    }
    return is_there;
}

static void look_over(struct far_question *question, struct worker *w)
{
    struct look        *look = CONTAINER_OF(question, struct look, question);
    struct group_leave *l = look->leave;
    struct cursor       c = cursor_of(question->status == ST_OK ? buffer_view(&question->bytes) : VIEW_NONE);
    uint64_t            token;
    bool                is_empty;

    if (!group_place_read_head(&c, &token, &is_empty))
        token = 0;
    else if (!is_empty)
        token = SOMEBODY;
    else if (token == l->tokens[look->place] && group_leave_found_nobody(l) && !l->is_over && w->durable)
        group_place_remove(w, &(struct group_place){ .shard = question->shard, .fid = look->fid, .token = token });
    l->tokens[look->place] = token;
    buffer_fini(&question->bytes);
    free(look);
    unref(l);
}

void group_leave_look(struct group_leave *l, struct worker *w, const struct sub_place *places)
{
    if (l->refs > 1)
        return;
    for (unsigned i = 0; i < l->count; i++) {
        struct look *look;

        if (places[i].fid == 0) {
            l->tokens[i] = 0;
            continue;
        }
        look = mem_zalloc(sizeof(*look));
        *look = (struct look){ .leave = l, .place = i, .fid = places[i].fid };
        look->question = (struct far_question){ .shard = places[i].t, .kind = FAR_GROUP_STATE, .done = look_over };
        buffer_init(&look->question.bytes);
        put_le(&look->question.bytes, look->fid, 8);
        l->refs++;
        far_ask(w, &look->question);
    }
}
