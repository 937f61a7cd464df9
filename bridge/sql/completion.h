#pragma once
/*
 * completion.h - what a language model makes of a text: the providers and profiles of `ai`.
 *
 * Threads    completions_load, completions_end, completions_close: main. The rest: any that may wait, and is known to qsbr.h.
 */
#include <jansson.h>

#include "bridge/sql/sql.h"

struct conf;

void completions_load(const struct conf *conf);
/* Who asks from now on, or waits, gets no answer. */
void completions_end(void);
/* When nobody asks any more. */
void completions_close(void);

/* `prompt` p NULL: the profile's. False: the evaluation says why. */
MUST_USE bool completion_ask(struct eval *e, struct view profile, struct view prompt, struct view data,
                             struct value *out);
/* Names of the models that a provider has, the caller's list. NULL: the evaluation says why. */
MUST_USE json_t *completion_models(struct eval *e, struct view provider);
