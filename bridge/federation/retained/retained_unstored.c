/* retained_unstored.c - see retained_unstored.h. */
#include "bridge/federation/retained/retained_unstored.h"

#include "bridge/federation/peer.h"
#include "broker/core/broker.h"
#include "broker/lib/base/little_endian.h"
#include "broker/lib/mqtt/topic.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"
#include "storage/shard/placement.h"

#define ROW_KEY VIEW("u")

enum { WORDS = 512, WORD_BITS = 64 };

/* Both bits of a topic are in one word. */
static FED_PER_PROCESS atomic_ullong words[WORDS];

static uint64_t bits_of(uint64_t hash)
{
    hash /= WORDS;
    return (uint64_t)1 << hash % WORD_BITS | (uint64_t)1 << hash / WORD_BITS % WORD_BITS;
}

void fed_unstored_note(struct view topic)
{
    uint64_t hash = stable_hash(topic), bits = bits_of(hash);

    if ((atomic_load_explicit(&words[hash % WORDS], memory_order_relaxed) & bits) != bits)
        (void)atomic_fetch_or(&words[hash % WORDS], bits);
}

void fed_unstored_note_record(const struct buffer *opposite_rules, const struct lane_record *r)
{
    if (!r->retain || (r->payload.len == 0 && r->parts_bytes == 0) || !topic_name_valid(r->topic))
        return;
    fed_lock();
    if (fed_rules_match(buffer_view(opposite_rules), r->topic))
        fed_unstored_note(r->topic);
    fed_unlock();
}

/* The row is empty if there is none. */
static void read_row(struct buffer *row)
{
    if (!tables_get(fed.broker->state->tables, TABLES_FEDERATION, ROW_KEY, row) ||
        buffer_len(row) != WORDS * sizeof(uint64_t))
        buffer_clear(row);
}

static uint64_t word_of(const struct buffer *row, size_t index)
{
    return buffer_len(row) ? le_get((const uint8_t *)buffer_view(row).p + index * sizeof(uint64_t), 8) : 0;
}

bool fed_unstored_may_have(struct view topic)
{
    uint64_t      hash = stable_hash(topic), bits = bits_of(hash), word;
    struct buffer row = { 0 };

    read_row(&row);
    word = word_of(&row, hash % WORDS) | atomic_load(&words[hash % WORDS]);
    buffer_fini(&row);
    return (word & bits) == bits;
}

/* If two nodes write at once, the one whose bits were overwritten writes again. */
void fed_unstored_tick(struct worker *w)
{
    struct buffer row = { 0 }, merged = { 0 };
    bool          has_news = false;

    read_row(&row);
    for (size_t i = 0; i < WORDS; i++)
        has_news |= (atomic_load(&words[i]) & ~word_of(&row, i)) != 0;
    for (size_t i = 0; has_news && i < WORDS; i++)
        put_le(&merged, atomic_load(&words[i]) | word_of(&row, i), 8);
    if (has_news)
        fed_row_put(w, ROW_KEY, buffer_view(&merged));
    buffer_fini(&row);
    buffer_fini(&merged);
}
