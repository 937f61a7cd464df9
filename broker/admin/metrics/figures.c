/* figures.c - see figures.h. */
#include "broker/admin/metrics/figures.h"

#include <stdio.h>

#include "broker/core/broker.h"

struct figures figures_begin(struct call *c)
{
    c->response->status = 200;
    c->response->content_type = "text/plain; version=0.0.4; charset=utf-8";
    return (struct figures){ .out = &c->response->body,
                             .node = view_eq_str(call_query(c, "mode"), "all_nodes_unaggregated") ? c->broker->node_name
                                                                                                  : NULL };
}

void figures_family(struct figures *f, const char *name, const char *type, const char *help)
{
    f->family = name;
    buffer_printf(f->out, "# HELP emqx_%s %s\n# TYPE emqx_%s %s\n", name, help, name, type);
}

void figures_write(struct buffer *out, const char *series, double value)
{
    buffer_printf(out, value == (double)(long long)value ? "%s %.0f\n" : "%s %.9g\n", series, value);
}

/* These have no label `node`, as in EMQX: they are summed over the nodes in every mode that gathers. */
static bool is_of_cluster(const char *family)
{
    static const char *const prefixes[] = { "topics_", "retained_", "cluster_sessions_", "subscriptions_shared_" };

    for (size_t i = 0; i < ARRAY_LEN(prefixes); i++) {
        size_t len = strlen(prefixes[i]);

        if (strncmp(family, prefixes[i], len) == 0 &&
            (strcmp(family + len, "count") == 0 || strcmp(family + len, "max") == 0))
            return true;
    }
    return false;
}

/* suffix: of a histogram's series */
static void put(struct figures *f, const char *suffix, const char *labels, double value)
{
    char node[300] = "";

    if (f->node && !is_of_cluster(f->family))
        (void)figures_label(node, sizeof(node), "node", f->node);
    buffer_printf(f->out, "emqx_%s%s", f->family, suffix);
    if (*node || *labels)
        buffer_printf(f->out, "{%s%s%s}", node, *node && *labels ? "," : "", labels);
    figures_write(f->out, "", value);
}

void figures_sample(struct figures *f, const char *labels, double value)
{
    put(f, "", labels, value);
}

void figures_one(struct figures *f, const char *name, const char *type, const char *help, long long value)
{
    figures_family(f, name, type, help);
    figures_sample(f, "", (double)value);
}

void figures_histogram(struct figures *f, enum histogram h)
{
    struct histogram_values v;
    char                    name[96];
    char                    label[40];

    histogram_get(h, &v);
    figures_underscores(histogram_table[h].name, name, sizeof(name) - sizeof("_seconds"));
    (void)strcat(name, "_seconds");
    figures_family(f, name, "histogram", histogram_table[h].text);
    for (unsigned i = 0; i < HISTOGRAM_BUCKETS; i++) {
        (void)snprintf(label, sizeof(label), "le=\"%g\"", (double)histogram_bounds[i] / 1e9);
        put(f, "_bucket", label, (double)v.bucket[i]);
    }
    put(f, "_bucket", "le=\"+Inf\"", (double)v.count);
    put(f, "_sum", "", (double)v.sum_ns / 1e9);
    put(f, "_count", "", (double)v.count);
}

const char *figures_label(char *out, size_t size, const char *name, const char *value)
{
    size_t n = (size_t)snprintf(out, size, "%s=\"", name);

    for (; *value && n + 4 < size; value++) {
        if (*value == '"' || *value == '\\')
            out[n++] = '\\';
        out[n++] = *value == '\n' ? ' ' : *value;
    }
    out[n++] = '"';
    out[n] = '\0';
    return out;
}

void figures_underscores(const char *dotted, char *out, size_t size)
{
    (void)snprintf(out, size, "%s", dotted);
    for (; *out; out++) {
        if (*out == '.')
            *out = '_';
    }
}
