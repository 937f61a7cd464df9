#pragma once
/* gate_parts.h - a message at the gate, for gate.c and the two kinds of gates. */
#include "bridge/rules/gate.h"
#include "bridge/rules/rule_event.h"

struct conf_transformation;
struct conf_validation;

/* One message before one gate. */
struct passage {
    struct worker          *worker;
    struct publish_request *request;    /* what a transformation changes */
    struct rule_event       event;      /* the message with its columns */
    struct eval            *eval;       /* has the reason where something fails */
};

/* NULL: `error` says what is wrong with the settings. */
void *validation_new(const struct conf_validation *c, char *error, size_t error_size);
void  validation_free(void *state);
bool  validation_holds(const void *state, struct passage *p);

/* The statement that computes its operations; NULL as above. */
struct sql *transformation_parse(const struct conf_transformation *c, char *error, size_t error_size);
void *transformation_new(const struct conf_transformation *c, char *error, size_t error_size);
void  transformation_free(void *state);
bool  transformation_apply(const void *state, struct passage *p);
