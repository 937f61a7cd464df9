#pragma once
/* staple_parts.h - what revocation.c does with staples. Private to auth/. Threads: under revocation_lock. */

/* Asks again for those whose time has come. */
void staple_tick(void);
