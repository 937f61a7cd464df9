/* test_membership.c - a starting node waits for its own row in the table SITES. The test replaces the table. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "cluster/membership/membership_parts.h"

enum { OTHER_SITE = 1, OWN_SITE = 2, REGISTRATION_US = 100 * 1000 };

static struct membership membership = { .config.site = OWN_SITE,
                                        .lock = PTHREAD_MUTEX_INITIALIZER,
                                        .changed = PTHREAD_COND_INITIALIZER };
static atomic_uint       last_site = OTHER_SITE;

/* In place of those of tables.h and links.h (tests/CMakeLists.txt). */
void __wrap_tables_watch(struct tables *t, enum tables_id table, tables_changed_fn *changed, void *arg);
void __wrap_tables_each(struct tables *t, enum tables_id table, struct view prefix, const struct view *after,
                        tables_row_fn *fn, void *arg);
void __wrap_links_set_level(struct links *l, uint16_t level);

void __wrap_tables_watch(struct tables *t, enum tables_id table, tables_changed_fn *changed, void *arg)
{
    (void)t, (void)table, (void)changed, (void)arg;
}

void __wrap_tables_each(struct tables *t, enum tables_id table, struct view prefix, const struct view *after,
                        tables_row_fn *fn, void *arg)
{
    (void)t, (void)table, (void)prefix, (void)after;
    for (unsigned site = OTHER_SITE; site <= atomic_load(&last_site); site++) {
        struct buffer value;
        char          room[8];

        buffer_init(&value);
        site_row_put(&value, &(struct site_row){ .site = site, .feature = LINK_FEATURE_VOTERS, .name = "n" });
        (void)fn(arg, site_key(site, room), buffer_view(&value));
        buffer_fini(&value);
    }
}

void __wrap_links_set_level(struct links *l, uint16_t level)
{
    (void)l, (void)level;
}

/* Acts as the thread "membership" when the commit of the node's row is slow. */
static void *register_slowly(void *unused)
{
    membership_read_sites(&membership);
    (void)usleep(REGISTRATION_US);
    atomic_store(&last_site, OWN_SITE);
    membership_read_sites(&membership);
    return unused;
}

static void test_the_row_of_another_node_does_not_end_the_start(void **state)
{
    pthread_t thread;
    unsigned  last_site_at_return;
    (void)state;

    assert_true(mailbox_init(&membership.mailbox));
    assert_int_equal(pthread_create(&thread, NULL, register_slowly, NULL), 0);
    membership_run(&membership, NULL);
    last_site_at_return = atomic_load(&last_site);
    assert_int_equal(pthread_join(thread, NULL), 0);
    mailbox_fini(&membership.mailbox);
    free(membership.sites);
    assert_int_equal(last_site_at_return, OWN_SITE);
    assert_int_equal(membership_level(&membership), LINK_FEATURE_VOTERS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_row_of_another_node_does_not_end_the_start),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
