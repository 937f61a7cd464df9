/* clock.c - the state that test builds add to the clocks. Other builds have none. */
#include "broker/lib/base/clock.h"

#include <stdlib.h>

#if MAINSPRING_TEST_CONTROLS

atomic_ullong clock_test_offset_ns;
unsigned      clock_test_timeout_scale = 1;

/* Nodes must agree on the lease duration from their first message on, so the scale is read once, before main(). */
__attribute__((constructor)) static void read_timeout_scale(void)
{
    const char   *text = getenv("MAINSPRING_TEST_TIMEOUT_SCALE");
    unsigned long scale = text ? strtoul(text, NULL, 10) : 0;

    if (scale >= 1 && scale <= 100)
        clock_test_timeout_scale = (unsigned)scale;
}

#endif
