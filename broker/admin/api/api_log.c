/* api_log.c - the log levels of all nodes, for `ctl`. A change lasts until the settings of the log are read again. */
#include "broker/admin/api/api.h"
#include "broker/admin/queries/elsewhere.h"
#include "broker/admin/queries/together.h"
#include "broker/lib/base/log.h"

/* False after an answer. */
static bool read_level(struct call *c, enum log_level *level)
{
    if (log_level_parse(view_of(call_string(c, "level", "")), level))
        return true;
    reply_error(c, 400, "BAD_REQUEST", "a level is debug, info, notice, warning, error or none.");
    return false;
}

static void note_least_level(void *least, const struct log_sink_options *o)
{
    if (o->level < *(enum log_level *)least)
        *(enum log_level *)least = o->level;
}

/* The least severe level that an output takes from some component. */
void api_log_level(struct call *c)
{
    enum log_level of_sinks = LOG_OFF, least = LOG_OFF;

    log_each_sink(note_least_level, &of_sinks);
    for (unsigned i = 0; i < LOG_COMPONENTS; i++) {
        int            own = log_get_level((enum log_component)i);
        enum log_level level = own == LOG_UNSET ? of_sinks : (enum log_level)own;

        least = level < least ? level : least;
    }
    reply_json(c, 200, json_pack("{s:s}", "level", log_level_name(least)));
}

void api_log_level_put(struct call *c)
{
    enum log_level level;

    if (!read_level(c, &level))
        return;
    for (unsigned i = 0; i < LOG_COMPONENTS; i++)
        log_set_level((enum log_component)i, level);
    if (elsewhere_change(c, "log_level", ""))
        reply_nothing(c);
}

static void add_output(void *list, const struct log_sink_options *o)
{
    const char *local = o->file ? o->file : "console";

    (void)json_array_append_new(list, json_pack("{s:s, s:s, s:s}", "id", o->name ? o->name : "", "level",
                                                log_level_name(o->level), "destination", o->syslog ? o->syslog : local));
}

void api_log_outputs(struct call *c)
{
    json_t *list = json_array();

    log_each_sink(add_output, list);
    together_reply_by_node(c, json_pack("{s:o}", "data", list));
}

void api_log_output_put(struct call *c)
{
    const char    *id = call_string(c, "id", "");
    enum log_level level;

    if (!read_level(c, &level))
        return;
    if (!log_set_sink_level(id, level))    /* not 404, which would hide a node that lacks the output */
        reply_error(c, 400, "NOT_FOUND", "Log output not found: %s", id);
    else if (elsewhere_change(c, "log_output", id))
        reply_nothing(c);
}

static const char *component_level(unsigned component)
{
    int level = log_get_level((enum log_component)component);

    return level == LOG_UNSET ? "default" : log_level_name((enum log_level)level);
}

void api_log_components(struct call *c)
{
    json_t *list = json_array();

    for (unsigned i = 0; i < LOG_COMPONENTS; i++)
        (void)json_array_append_new(list, json_pack("{s:s, s:s}", "component", log_component_names[i], "level", component_level(i)));
    together_reply_by_node(c, json_pack("{s:o}", "data", list));
}

void api_log_component_put(struct call *c)
{
    const char    *name = call_string(c, "component", ""), *word = call_string(c, "level", NULL);
    bool           is_default = word && strcmp(word, "default") == 0;
    enum log_level level = LOG_WARN;
    unsigned       i = 0;

    while (i < LOG_COMPONENTS && strcmp(log_component_names[i], name) != 0)
        i++;
    if (i == LOG_COMPONENTS || !word) {
        reply_error(c, 400, "BAD_REQUEST", "wants the name of a component, and a level or `default`.");
    } else if (is_default || read_level(c, &level)) {
        log_set_level((enum log_component)i, is_default ? LOG_UNSET : (int)level);
        if (elsewhere_change(c, "log_component", name))
            reply_nothing(c);
    }
}
