#pragma once
/*
 * trial.h - what operators try: a statement, a server, a model. A handler of the REST API waits for the outcome, and the node's end
 * for the handler: so nothing is waited for any more once the node stops (bridge_end_trials()).
 */
#include <stdatomic.h>

extern atomic_bool trials_have_ended;
