/* settings_in_force.c - see settings_in_force.h. */
#include "broker/admin/settings/settings_in_force.h"

#include "broker/admin/api/api.h"
#include "broker/admin/settings/shared_settings.h"
#include "broker/core/broker.h"
#include "broker/core/broker_reload.h"

static struct conf_in_force known;

void settings_in_force_forget(void)
{
    conf_unref(known.conf);
    conf_unref(known.next);
    buffer_fini(&known.text);
    known = (struct conf_in_force){ 0 };
}

struct conf_in_force *settings_in_force(const struct broker *b)
{
    struct buffer text = { 0 };

    if (shared_settings_text(b, &text) != ST_OK || known.conf != b->conf || known.next ||
        !view_eq(buffer_view(&text), buffer_view(&known.text)))
        settings_in_force_forget();
    buffer_fini(&text);
    return &known;
}

enum status settings_put_in_force(struct admin *a, struct broker *b)
{
    enum status st = ST_OK;

    broker_reload_set_routine(true);
    if (known.next && known.conf == b->conf)
        broker_put_in_force(b, conf_ref(known.next));
    else
        st = admin_reload(a);
    broker_reload_set_routine(false);
    settings_in_force_forget();
    if (st == ST_OK && shared_settings_text(b, &known.text) == ST_OK)
        known.conf = conf_ref(b->conf);
    return st;
}
