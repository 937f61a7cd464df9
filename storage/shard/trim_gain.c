/* trim_gain.c - see trim_gain.h. */
#include "storage/shard/trim_gain.h"

#include "storage/shard/collection/collections.h"
#include "storage/shard/shard_state.h"

constexpr uint64_t SAMPLES_MAX = 16;

struct sample {
    struct buffer topic;
    uint64_t      time_ms;
};

static bool take_sample(void *sample, uint64_t, struct stored *m)
{
    struct sample *to = sample;

    buffer_append_view(&to->topic, stored_form(m).topic);
    to->time_ms = m->time_ms;
    return false;
}

/* Last values and dead letters are copies. A filter that nobody reads gives way too. */
static bool may_hold_shared_messages(struct filter *f)
{
    if (!f->is_collection)
        return f->watchers > 0;
    return !(collection_index_of(f)->rules.flags & (COLLECTION_LAST_VALUE | COLLECTION_DEAD_LETTERS));
}

static bool is_kept_by_another(struct shard *s, struct filter *f, uint64_t n, backlog_stays_fn *stays, void *arg)
{
    struct sample         sample = { 0 };
    struct filter *const *found = nullptr;
    size_t                count = 0;
    bool                  is_kept = false;

    (void)index_read(s, f, n, 1, take_sample, &sample);
    if (buffer_len(&sample.topic) > 0)
        count = match_topic(&s->filters.match, buffer_view(&sample.topic), &found);
    for (size_t i = 0; i < count && !is_kept; i++) {
        struct filter_backlog other;

        is_kept = found[i] != f && may_hold_shared_messages(found[i]) && backlog_of_filter(s, found[i]->fid, &other) &&
                  stays(arg, &other) && backlog_read_oldest_ms(s, found[i]->fid) <= sample.time_ms;
    }
    buffer_fini(&sample.topic);
    return is_kept;
}

struct trim_gain trim_gain_of(struct shard *s, uint64_t fid, uint64_t last, backlog_stays_fn *stays, void *arg)
{
    struct filter   *f = filters_find(&s->filters, fid);
    struct trim_gain gain = { 0 };
    uint64_t         count, samples, freed = 0;

    if (!f || last <= f->floor)
        return gain;
    count = min_u64(last, f->head) - f->floor;
    samples = min_u64(count, SAMPLES_MAX);
    /* Each sample stands for the messages up to the next one. */
    for (uint64_t i = 0; i < samples; i++) {
        if (is_kept_by_another(s, f, f->floor + 1 + count * i / samples, stays, arg))
            continue;
        freed++;
        gain = (struct trim_gain){ f->floor + count * (i + 1) / samples, (double)freed / (double)(i + 1) };
    }
    return gain;
}
