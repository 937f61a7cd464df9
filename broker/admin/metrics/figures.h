#pragma once
/*
 * figures.h - text for Prometheus, version 0.0.4.
 *
 * A family is begun by figures_family(), then follow its samples. Names are without "emqx_", which all have: published
 * dashboards read them so. Counters have no _total, as EMQX's.
 *
 * Threads    the writer's.
 */
#include "broker/admin/routing/route.h"
#include "broker/lib/base/histogram.h"

struct figures {
    struct buffer *out;
    const char    *node;       /* the label of every sample, or NULL */
    const char    *family;
};

/* Sets the answer's head; `mode` of the request decides whether samples name their node. */
struct figures figures_begin(struct call *c);

void figures_family(struct figures *f, const char *name, const char *type, const char *help);
/* labels: `listener="tcp:default"`, or "". Values are escaped by figures_label(). */
void figures_sample(struct figures *f, const char *labels, double value);
/* "series value": a line. */
void figures_write(struct buffer *out, const char *series, double value);
/* A family of one sample. */
void figures_one(struct figures *f, const char *name, const char *type, const char *help, long long value);
void figures_histogram(struct figures *f, enum histogram h);
/* name="value", what must be escaped is; into out, which it returns. */
const char *figures_label(char *out, size_t size, const char *name, const char *value);

/* "messages.qos0.received" is messages_qos0_received. */
void figures_underscores(const char *dotted, char *out, size_t size);

/* ---- parts of the answer to /prometheus/stats: figures_node.c ---- */

/* Listeners, workers, certificates, memory. False: it was not to be had in time, and is left out. */
bool figures_put_node(struct figures *f, struct call *c);
/* Active alarms by name: figures_watch.c. */
void figures_put_alarms(struct figures *f, const struct conf *conf);
/* Sites and links, of the whole cluster: prometheus_federation.c. */
void figures_put_federation(struct figures *f, struct call *c);
/* Of this node's replicas: prometheus_backlogs.c. */
void figures_put_backlogs(struct figures *f, struct broker *b);
/* Turns the finished text into JSON for `Accept: application/json`: prometheus_json.c. */
void figures_as_json_if_asked(struct call *c);
