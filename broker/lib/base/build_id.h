#pragma once
/*
 * build_id.h - which build this program is, where versions are alike: what the linker noted of its contents.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

enum { BUILD_ID_TEXT = 16 };    /* digits shown: enough to tell two apart */

/* Hexadecimal; "" where the linker noted nothing. */
void build_id(char out[static BUILD_ID_TEXT + 1]);
