/* test_placement.c - which of three nodes is chosen for each device. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "bridge/devices/service/placement.h"

enum { NODES = 3, UNITS_MAX = 6 };

/* A unit is its owner (a to c, or -), and then each node's rank (- if it is no candidate). */
static void choose(const char *const *units, const char *steady, char *chosen)
{
    struct owner_row    items[UNITS_MAX * (NODES + 1)];
    struct owner_rows   rows = { .items = items };
    struct lease_holder nodes[NODES];

    for (unsigned u = 0; u < UNITS_MAX && units[u]; u++) {
        for (unsigned n = 0; n < NODES; n++) {
            if (units[u][1 + n] != '-')
                items[rows.count++] = (struct owner_row){ .key = owner_key_of_candidate((char[]){ (char)('0' + u), 0 }, n),
                                                          .session = n,
                                                          .number = (uint64_t)(units[u][1 + n] - '0') };
        }
    }
    for (unsigned u = 0; u < UNITS_MAX && units[u]; u++) {
        if (units[u][0] != '-')
            items[rows.count++] = (struct owner_row){ .key = owner_key_of_owner((struct view){ (char[]){ (char)('0' + u) }, 1 }),
                                                      .session = (uint64_t)(units[u][0] - 'a') };
    }
    for (unsigned n = 0; n < NODES; n++)
        nodes[n] = (struct lease_holder){ .session = n, .is_steady = strchr(steady, (int)('a' + n)) != NULL };
    placement_choose(&rows, nodes, NODES);
    for (size_t i = 0; i < rows.count; i++) {
        if (items[i].is_chosen)
            *chosen++ = (char)('a' + items[i].session);
    }
    *chosen = '\0';
}

static void test_each_unit_has_one_chosen_node(UNUSED void **state)
{
    static const struct {
        const char *units[UNITS_MAX], *steady, *chosen;
    } cases[] = {
        { { "-222", "-222", "-222", "-222" }, "", "abca" },                /* free ones spread, also over new nodes */
        { { "a22-", "-22-", "-22-", "b22-", "b22-" }, "ab", "aaabb" },     /* those of a dead node fill the gaps */
        { { "a222", "a222", "b222", "b222" }, "ab", "aabb" },              /* a new node waits */
        { { "a222", "a222", "b222", "b222" }, "abc", "cabb" },             /* and then gets no more than evens it out */
        { { "a222", "a222", "b222", "c222" }, "abc", "aabc" },             /* a difference of one moves nothing */
        { { "a224", "a222", "b222", "b222" }, "abc", "aabb" },             /* a node that has failed gets no working one */
        { { "a342" }, "", "c" },                                           /* the next one tries */
        { { "c344" }, "abc", "a" },                                        /* all have failed: back to who has read it */
        { { "b333", "b444" }, "abc", "bb" },                               /* where it rests */
        { { "a525", "-55-" }, "", "bb" },                                  /* an excluded node only stands in */
        { { "a120", "a122", "a122" }, "abc", "caa" },                      /* ThingsPro follows only its messages */
        { { "a-22" }, "", "b" },                                           /* its owner is stopping */
    };
    char chosen[UNITS_MAX * NODES + 1];

    _Static_assert(RANK_READY == 2 && RANK_EXCLUDED == 5, "the digits above");
    for (size_t i = 0; i < ARRAY_LEN(cases); i++) {
        choose(cases[i].units, cases[i].steady, chosen);
        assert_string_equal(chosen, cases[i].chosen);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(test_each_unit_has_one_chosen_node) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
