/* keeping.c - see keeping.h. */
#include "cluster/consensus/keeping.h"

/* False: it is not in `from`. */
static bool move(struct keeping *k, enum keeping_state from, enum keeping_state to)
{
    int expected = (int)from;

    return atomic_compare_exchange_strong_explicit(&k->_state, &expected, (int)to, memory_order_acq_rel,
                                                   memory_order_acquire);
}

void keeping_init(struct keeping *k, bool is_here)
{
    atomic_init(&k->_state, is_here ? KEEPING_KEPT : KEEPING_GONE);
}

void keeping_wish(struct keeping *k, bool is_wished)
{
    if (is_wished)
        (void)(move(k, KEEPING_LEAVES, KEEPING_KEPT) || move(k, KEEPING_GONE, KEEPING_COMES) ||
               move(k, KEEPING_RELEASED, KEEPING_COMES));
    else
        (void)(move(k, KEEPING_KEPT, KEEPING_LEAVES) || move(k, KEEPING_COMES, KEEPING_GONE));
}

enum keeping_state keeping_state(const struct keeping *k)
{
    return (enum keeping_state)atomic_load_explicit(&k->_state, memory_order_acquire);
}

bool keeping_take(struct keeping *k)
{
    enum keeping_state state;

    (void)move(k, KEEPING_LEAVES, KEEPING_GONE);
    state = keeping_state(k);
    return state != KEEPING_GONE && state != KEEPING_RELEASED;
}

void keeping_written(struct keeping *k)
{
    (void)move(k, KEEPING_COMES, KEEPING_KEPT);
}

void keeping_released(struct keeping *k)
{
    (void)move(k, KEEPING_GONE, KEEPING_RELEASED);
}
