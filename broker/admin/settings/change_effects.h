#pragma once
/*
 * change_effects.h - what a valid change of the settings breaks, opens or deletes, as sentences.
 *
 * What is broken or open before the change is not named.
 *
 * Threads    any that may read a file.
 */
#include <jansson.h>

struct conf;

/* Appends to the array `sentences`. With `is_deletion`, the caller has named what is deleted, so only its effects are told. */
void change_effects(const struct conf *before, const struct conf *after, bool is_deletion, json_t *sentences);
