#pragma once
/*
 * letter_case.h - upper and lower case of UTF-8 text, one character at a time.
 *
 * The mapping is that of the C library's C.UTF-8 locale, plus the common letters that become several (such as the
 * German sharp s). Without that locale only ASCII letters change. Thread: any.
 */
#include "broker/lib/base/view.h"

enum letter_case { LETTER_LOWER, LETTER_UPPER };
enum { LETTER_BYTES_MAX = 4 };

/* Takes one character from the front of `text`, which is not empty, and writes it to `out` in the wanted case.
 * Returns the number of bytes written. A byte that is not valid UTF-8 is copied. */
size_t letter_change_case(struct view *text, enum letter_case to, char out[static LETTER_BYTES_MAX]);
