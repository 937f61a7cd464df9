#pragma once
/* defaults.h - answers with every setting filled in, as EMQX gives them, so that a script can read, edit and write back. */
#include <jansson.h>

/* Adds what `object` lacks, at any depth, from JSON text. */
void defaults_add(json_t *object, const char *json);
/* An authenticator or access source as it was written gets the settings of its kind from `in_force`, which has those of all. */
void defaults_of_backend(json_t *written, const json_t *in_force);
/* A connector, action or source in force gets the values as they were written, and EMQX's settings that have no effect here. */
void defaults_of_part(json_t *shown, json_t *written, const char *root);
/* The actions of a rule, and a list of built-in access rules. Both return their argument. */
json_t *defaults_of_rule_actions(json_t *actions);
json_t *defaults_of_access_rules(json_t *rules);
