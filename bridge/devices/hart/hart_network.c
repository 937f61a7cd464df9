/* hart_network.c - see hart_network.h. */
#include "bridge/devices/hart/hart_network.h"

#include <stdlib.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/mem.h"

enum { LIST_VALID_MS = 2000, LIST_VALID_PER_ENTRY_MS = 100, LIST_AGAIN_MS = 60000 };
enum { CONFIGURATION_CHANGED = 0x40 }; /* a bit of the device status, which stays set until a host resets it */

/* ---- polls ---- */

static void end_poll(struct hart_instrument *i, const char *failure)
{
    bool is_reconfigured = (i->poll.sample.device_status & CONFIGURATION_CHANGED) != 0;

    if (is_reconfigured && !i->_is_reconfigured)
        i->_network->_list_due_ms = 0;
    i->_is_reconfigured = is_reconfigured;
    i->is_busy = false;
    i->has_failed = failure != NULL;
    i->poll.failure = failure;
    if (failure)
        i->poll.is_identified = false; /* it may be replaced by another */
    i->_network->polled(i->_network, i);
}

static void take_poll_response(struct hart_exchange *e, const struct hart_response *r, const char *failure)
{
    struct hart_instrument *i = CONTAINER_OF(e, struct hart_instrument, _exchange);

    if (r && hart_poll_take(&i->poll, r, &e->request))
        hart_session_start(&i->_network->session, e);
    else
        end_poll(i, r ? i->poll.failure : failure);
}

static void begin_poll(struct hart_network *n, struct hart_instrument *i)
{
    hart_poll_begin(&i->poll, i->_wanted, n->poll_address, &i->_exchange.request);
    hart_session_start(&n->session, &i->_exchange);
}

/* A long tag that is a number must not be taken for an index once it is gone. */
static const struct hart_identity *find_listed(const struct hart_network *n, const struct hart_instrument *i)
{
    const struct hart_identity *found = hart_list_find(&n->list, i->_long_tag[0] ? i->_long_tag : i->sub_device);

    return found && i->_long_tag[0] && strcmp(found->long_tag, i->_long_tag) != 0 ? NULL : found;
}

static bool follows_long_tag(const struct hart_instrument *i)
{
    return i->sub_device && i->poll.is_identified && strcmp(i->sub_device, i->_long_tag) == 0;
}

/* A list that has neither the tag nor the instrument may be incomplete, and proves nothing. */
static bool has_lost_long_tag(const struct hart_network *n, const struct hart_instrument *i)
{
    const struct hart_identity *found = find_listed(n, i);

    if (found)
        return found->address.value != i->poll.identity.address.value;
    for (size_t k = 0; k < n->list.count; k++) {
        if (n->list.sub_devices[k].address.value == i->poll.identity.address.value)
            return true;
    }
    return false;
}

static void poll_listed(struct hart_network *n, struct hart_instrument *i)
{
    const struct hart_identity *found = find_listed(n, i);

    i->_awaits_list = i->_has_lost_tag = false;
    if (!found) {
        end_poll(i, n->_list_failure ? n->_list_failure : "unknown_sub_device");
        return;
    }
    if (found->long_tag[0] && hart_list_find(&n->list, found->long_tag))
        memcpy(i->_long_tag, found->long_tag, sizeof(i->_long_tag));
    i->poll = (struct hart_poll){ .identity = *found, .is_identified = true };
    begin_poll(n, i);
}

void hart_network_poll(struct hart_network *n, struct hart_instrument *i, unsigned wanted)
{
    assert(!i->is_busy);
    i->is_busy = true;
    i->_wanted = wanted;
    if (!i->sub_device || (i->poll.is_identified && !i->_has_lost_tag)) {
        begin_poll(n, i);
        if (follows_long_tag(i) && clock_monotonic_ms() >= n->_list_due_ms)
            hart_network_refresh_list(n);
        return;
    }
    hart_network_refresh_list(n);
    i->_awaits_list = n->is_listing;
    if (!i->_awaits_list)
        poll_listed(n, i);
}

/* ---- the gateway's list ---- */

static void take_list_response(struct hart_exchange *e, const struct hart_response *r, const char *failure)
{
    struct hart_network *n = CONTAINER_OF(e, struct hart_network, _list_exchange);

    if (r && hart_list_take(&n->list, r, &e->request)) {
        hart_session_start(&n->session, e);
        return;
    }
    n->is_listing = false;
    n->_list_failure = failure;
    n->_list_valid_until_ms = clock_monotonic_ms() + LIST_VALID_MS + n->list.count * LIST_VALID_PER_ENTRY_MS;
    for (struct hart_instrument *i = n->instruments; i; i = i->next) {
        if (i->_awaits_list)
            poll_listed(n, i);
        else if (follows_long_tag(i))
            i->_has_lost_tag |= has_lost_long_tag(n, i);
    }
}

void hart_network_refresh_list(struct hart_network *n)
{
    if (n->is_listing || clock_monotonic_ms() < n->_list_valid_until_ms)
        return;
    n->is_listing = true;
    n->_list_due_ms = clock_monotonic_ms() + LIST_AGAIN_MS;
    n->_list_exchange.done = take_list_response;
    hart_list_begin(&n->list, n->poll_address, &n->_list_exchange.request);
    hart_session_start(&n->session, &n->_list_exchange);
}

/* ---- instruments ---- */

struct hart_instrument *hart_network_instrument(struct hart_network *n, const char *sub_device)
{
    struct hart_instrument **link = &n->instruments;

    for (; *link; link = &(*link)->next) {
        if (view_eq(view_of((*link)->sub_device), view_of(sub_device)))
            return *link;
    }
    *link = mem_alloc(sizeof(**link));
    **link = (struct hart_instrument){ .sub_device = sub_device && *sub_device ? mem_strdup(sub_device) : NULL,
                                       ._network = n,
                                       ._exchange.done = take_poll_response };
    return *link;
}

void hart_network_remove(struct hart_network *n, struct hart_instrument *i)
{
    struct hart_instrument **link = &n->instruments;

    assert(!i->is_busy);
    while (*link != i)
        link = &(*link)->next;
    *link = i->next;
    free(i->sub_device);
    free(i);
}

void hart_network_reset(struct hart_network *n)
{
    for (struct hart_instrument *i = n->instruments; i; i = i->next)
        i->is_busy = i->has_failed = i->_awaits_list = i->poll.is_identified = false;
    hart_list_fini(&n->list);
    n->is_listing = false;
    n->_list_valid_until_ms = 0;
}

void hart_network_fini(struct hart_network *n)
{
    hart_network_reset(n);
    while (n->instruments)
        hart_network_remove(n, n->instruments);
}
