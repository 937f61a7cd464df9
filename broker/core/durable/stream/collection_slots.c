/* collection_slots.c - see collection_slots.h. */
#include "broker/core/durable/stream/collection_slots.h"

#include "broker/core/broker.h"
#include "broker/lib/base/buffer.h"
#include "broker/lib/base/random.h"
#include "broker/store/node_state.h"
#include "cluster/tables/tables.h"

enum { SLOT_LETTER = 'n', PREFIX_BYTES = 2, KEY_BYTES = PREFIX_BYTES + 4, CHOICES_MAX = 1 << 20 };

/* The rows of one kind at one moment. */
struct census {
    char          letter;
    size_t        collections;
    struct buffer taken; /* uint32_t, ascending */
};

static bool count_row(void *arg, struct view key, UNUSED struct view value)
{
    struct census *census = arg;
    uint32_t       number = 0;

    census->collections += key.len > 1 && key.p[0] == census->letter && !view_eq_str(view_skip(key, 1), PARTS_STREAM);
    if (key.len != KEY_BYTES || key.p[0] != SLOT_LETTER || key.p[1] != census->letter)
        return true;
    for (size_t i = PREFIX_BYTES; i < KEY_BYTES; i++)
        number = number << 8 | (uint8_t)key.p[i];
    buffer_append(&census->taken, &number, sizeof(number));
    return true;
}

/* A random choice lets most concurrent requests succeed at their first attempt. */
static void take_free_slot(struct tables_request *r, const struct census *census, size_t room, struct view name)
{
    const uint32_t *taken = (const void *)buffer_view(&census->taken).p;
    char            key[KEY_BYTES] = { SLOT_LETTER, census->letter };
    uint32_t        number;

    assert(room > 0);
    number = (uint32_t)(random_u64() % min_size(room, CHOICES_MAX));
    for (size_t i = 0; i < buffer_len(&census->taken) / sizeof(*taken) && taken[i] <= number; i++)
        number++;
    for (size_t i = KEY_BYTES; i-- > PREFIX_BYTES; number >>= 8)
        key[i] = (char)(number & 0xff);
    tables_request_put(r, TABLES_COLLECTIONS, TABLES_IF_ABSENT, (struct view){ key, sizeof(key) }, name);
}

struct tables_request *collection_put_request_in_share(const struct broker *b, const struct conf *conf,
                                                       const struct collection *c)
{
    struct census          census = { .letter = collection_key_letter(c->kind) };
    size_t                 share = collections_share_of_clients(conf, c->kind);
    struct tables_request *r = NULL;

    tables_each(b->state->tables, TABLES_COLLECTIONS, VIEW(""), NULL, count_row, &census);
    if (census.collections < share)
        r = collection_put_request(c, true);
    if (r)
        take_free_slot(r, &census, share - census.collections, c->name);
    buffer_fini(&census.taken);
    return r;
}

struct slot_search {
    struct view name;
    char        key[KEY_BYTES];
    bool        is_found;
};

static bool find_slot(void *arg, struct view key, struct view value)
{
    struct slot_search *search = arg;

    search->is_found = key.len == KEY_BYTES && view_eq(value, search->name);
    if (search->is_found)
        memcpy(search->key, key.p, KEY_BYTES);
    return !search->is_found;
}

/* A census can see a request half applied. The slot comes last and goes first, so that it then finds too little room. */
struct tables_request *collection_delete_request_with_slot(const struct broker *b, const struct collection *c)
{
    const char             prefix[PREFIX_BYTES] = { SLOT_LETTER, collection_key_letter(c->kind) };
    struct slot_search     search = { .name = c->name };
    struct tables_request *r = tables_request_new();
    struct buffer          key = { 0 };

    tables_each(b->state->tables, TABLES_COLLECTIONS, (struct view){ prefix, PREFIX_BYTES }, NULL, find_slot, &search);
    if (search.is_found)
        tables_request_delete(r, TABLES_COLLECTIONS, TABLES_ALWAYS, (struct view){ search.key, KEY_BYTES });
    buffer_append(&key, &prefix[1], 1);
    buffer_append_view(&key, c->name);
    tables_request_delete(r, TABLES_COLLECTIONS, TABLES_IF_PRESENT, buffer_view(&key));
    buffer_fini(&key);
    return r;
}
