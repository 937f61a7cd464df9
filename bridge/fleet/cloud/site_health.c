/* site_health.c - see site_health.h. */
#include "bridge/fleet/cloud/site_health.h"

#include "bridge/federation/peer.h"
#include "bridge/fleet/cloud/rows.h"
#include "bridge/fleet/release.h"
#include "broker/core/worker.h"
#include "broker/lib/base/hash.h"
#include "broker/lib/expr/json_text.h"

enum field_type { NUMBER, FLAG, TEXT, TEXTS, OBJECT, OBJECTS };

enum { WORD_MAX = 64, NAME_MAX_BYTES = sizeof(struct fleet_label) - 1, LOG_LINES_MAX = 200 };

struct field {
    const char         *name; /* NULL: the end */
    enum field_type     type;
    size_t              max;  /* bytes of a text, or items of a list */
    const struct field *inner;
};

static const struct field alarm_fields[] = { { "name", TEXT, 100, NULL }, { "message", TEXT, 300, NULL }, { NULL, NUMBER, 0, NULL } };

static const struct field device_fields[] = {
    { "name", TEXT, WORD_MAX, NULL }, { "driver", TEXT, 16, NULL },    { "state", TEXT, 16, NULL }, { "reason", TEXT, 160, NULL },
    { "tags", NUMBER, 0, NULL },      { "bad_tags", NUMBER, 0, NULL }, { "topic", TEXT, 512, NULL },
    { NULL, NUMBER, 0, NULL },
};

static const struct field health_fields[] = {
    { "clients", NUMBER, 0, NULL },
    { "clock_offset_s", NUMBER, 0, NULL },
    { "alarm_count", NUMBER, 0, NULL },
    { "alarms", OBJECTS, FLEET_ALARMS_MAX, alarm_fields },
    { "device_count", NUMBER, 0, NULL },
    { "devices_offline", NUMBER, 0, NULL },
    { "devices", OBJECTS, FLEET_DEVICES_MAX, device_fields },
    { NULL, NUMBER, 0, NULL },
};

static const struct field overridden_fields[] = { { "key", TEXT, 120, NULL }, { "where", TEXT, 120, NULL }, { NULL, NUMBER, 0, NULL } };

static const struct field layer_fields[] = { { "target", TEXT, 72, NULL }, { "version", TEXT, 31, NULL }, { NULL, NUMBER, 0, NULL } };

static const struct field step_fields[] = {
    { "version", TEXT, 31, NULL },
    { "offer", TEXT, WORD_MAX, NULL },
    { "offered_version", TEXT, 31, NULL },
    { "state", TEXT, 16, NULL },
    { "percent", NUMBER, 0, NULL },
    { "reason", TEXT, FLEET_REASON_SIZE - 1, NULL },
    { "architecture", TEXT, 15, NULL },
    { "installs", FLAG, 0, NULL },
    { "overridden", OBJECTS, FLEET_OVERRIDDEN_MAX, overridden_fields },
    { "offers", TEXTS, (size_t)2 * FLEET_OFFERS_MAX, NULL },
    { "layers", OBJECTS, FLEET_OFFERS_MAX + 1, layer_fields },
    { "whole", TEXT, 31, NULL },
    { NULL, NUMBER, 0, NULL },
};

static const struct field replaced_fields[] = {
    { "target", TEXT, 72, NULL }, { "version", TEXT, 31, NULL }, { "digest", TEXT, WORD_MAX, NULL }, { NULL, NUMBER, 0, NULL },
};

static const struct field installed_layer_fields[] = {
    { "target", TEXT, 72, NULL },    { "version", TEXT, 31, NULL },               { "digest", TEXT, WORD_MAX, NULL },
    { "can_revert", FLAG, 0, NULL }, { "replaced", OBJECTS, 2, replaced_fields }, { NULL, NUMBER, 0, NULL },
};

static const struct field installed_fields[] = {
    { "layers", OBJECTS, FLEET_OFFERS_MAX, installed_layer_fields },
    { "whole", TEXT, 31, NULL },
    { "variables", TEXT, (size_t)22 * KIB, NULL },
    { "guards", TEXT, (size_t)8 * KIB, NULL },
    { NULL, NUMBER, 0, NULL },
};

static const struct field finding_fields[] = {
    { "kind", TEXT, 16, NULL }, { "name", TEXT, 120, NULL }, { "detail", TEXT, 200, NULL }, { "target", TEXT, 72, NULL }, { NULL, NUMBER, 0, NULL },
};

static const struct field progress_fields[] = {
    { "awaits_finish", FLAG, 0, NULL },   { "findings", OBJECTS, FLEET_FINDINGS_MAX, finding_fields },
    { "awaits_bundles", FLAG, 0, NULL },  { "installed", OBJECT, 0, installed_fields },
    { "functions", TEXTS, 16, NULL },     { "authorities", TEXTS, 4, NULL }, { "bundle", OBJECT, 0, step_fields },
    { "update", OBJECT, 0, step_fields }, { NULL, NUMBER, 0, NULL },
};

static const struct field line_fields[] = { { "time_ms", NUMBER, 0, NULL },
                                            { "level", TEXT, 16, NULL },
                                            { "text", TEXT, FLEET_LINE_MAX, NULL },
                                            { NULL, NUMBER, 0, NULL } };

static const struct field log_fields[] = { { "lines", OBJECTS, LOG_LINES_MAX, line_fields }, { NULL, NUMBER, 0, NULL } };

static const struct field refusal_fields[] = {
    { "node", TEXT, WORD_MAX, NULL },  { "stage", TEXT, 16, NULL },     { "time", TEXT, 32, NULL },
    { "first_time", TEXT, 32, NULL },  { "count", NUMBER, 0, NULL },    { "event", TEXT, WORD_MAX, NULL },
    { "reason", TEXT, WORD_MAX, NULL }, { "topic", TEXT, 512, NULL },    { "details", TEXT, 300, NULL },
    { "clientid", TEXT, 200, NULL },   { "username", TEXT, 200, NULL }, { "peername", TEXT, WORD_MAX, NULL },
    { NULL, NUMBER, 0, NULL },
};

static const struct field refusals_fields[] = { { "rows", OBJECTS, FLEET_REFUSALS_MAX, refusal_fields }, { NULL, NUMBER, 0, NULL } };

/* Control characters would take six bytes each in the row, and could steer a terminal. */
static json_t *clean_text(const json_t *said, size_t max)
{
    struct buffer text = { 0 };
    json_t       *clean;

    for (size_t i = 0; i < json_string_length(said) && i <= max; i++)
        buffer_append(&text, (uint8_t)json_string_value(said)[i] < ' ' ? " " : json_string_value(said) + i, 1);
    clean = fleet_string(buffer_view(&text), max);
    buffer_fini(&text);
    return clean;
}

static json_t *clean_object(const json_t *said, const struct field *fields);

static json_t *clean_field(const json_t *said, const struct field *f)
{
    json_t *list;

    switch (f->type) {
    case NUMBER: return json_integer(json_integer_value(said));
    case FLAG: return json_boolean(json_is_true(said));
    case TEXT: return clean_text(said, f->max);
    case OBJECT: return clean_object(said, f->inner);
    case TEXTS:
    case OBJECTS: break;
    }
    list = json_array();
    for (size_t i = 0; i < min_size(json_array_size(said), f->max); i++) {
        const json_t *item = json_array_get(said, i);

        (void)json_array_append_new(list,
                                    f->type == TEXTS ? clean_text(item, NAME_MAX_BYTES) : clean_object(item, f->inner));
    }
    return list;
}

static json_t *clean_object(const json_t *said, const struct field *fields)
{
    json_t *object = json_object();

    for (const struct field *f = fields; f->name; f++)
        (void)json_object_set_new(object, f->name, clean_field(json_object_get(said, f->name), f));
    return object;
}

json_t *fleet_health_clean(const json_t *said)
{
    return clean_object(said, health_fields);
}

json_t *fleet_progress_clean(const json_t *said)
{
    return clean_object(said, progress_fields);
}

void fleet_progress_drop_installed(json_t *progress)
{
    (void)json_object_del(progress, "awaits_bundles");
    (void)json_object_del(progress, "installed");
}

void fleet_progress_drop_findings(json_t *progress)
{
    (void)json_object_del(progress, "awaits_finish");
    (void)json_object_del(progress, "findings");
}

void fleet_finding_add(json_t *list, const char *kind, const char *name, json_t *detail, const char *target)
{
    if (json_array_size(list) < FLEET_FINDINGS_MAX)
        (void)json_array_append_new(list, json_pack("{s:s, s:s, s:O*, s:s}", "kind", kind, "name", name, "detail", detail, "target", target));
    else
        (void)json_object_update_new(
            json_array_get(list, FLEET_FINDINGS_MAX - 1),
            json_pack("{s:s, s:s}", "detail", "and further findings do not fit into this list", "target", ""));
    json_decref(detail);
}

void fleet_finding_add_overridden(json_t *list, const json_t *setting, const char *target)
{
    fleet_finding_add(list, "setting", json_text_at(setting, "key"),
                      json_sprintf("is overridden by %s", json_text_at(setting, "where")), target);
}

json_t *fleet_progress_findings(const json_t *progress)
{
    const json_t *overridden = json_object_get(json_object_get(progress, "bundle"), "overridden");
    json_t       *list = json_object_get(progress, "findings");

    if (json_array_size(list) > 0)
        return json_incref(list);
    list = json_array();
    for (size_t i = 0; i < json_array_size(overridden); i++)
        fleet_finding_add_overridden(list, json_array_get(overridden, i), "");
    return list;
}

json_t *fleet_log_clean(const json_t *said)
{
    return clean_object(said, log_fields);
}

json_t *fleet_refusals_clean(const json_t *said)
{
    return clean_object(said, refusals_fields);
}

void fleet_health_read(const char *site, struct buffer *out)
{
    struct fleet_key key = fleet_key_of(ROW_HEALTH, site);

    (void)!tables_get(fleet_tables(), TABLES_FLEET, fleet_key_view(&key), out);
}

/* The relay sends it again. */
static void on_health_stored(UNUSED void *arg, UNUSED enum status st, UNUSED void *owner) {}

void fleet_health_store(struct worker *w, const char *site, struct view said)
{
    json_t *parsed = fleet_parse(said), *health = fleet_health_clean(parsed), *stored = fleet_row_get(ROW_HEALTH, site);

    if (!json_equal(health, stored)) {
        struct tables_request *r = tables_request_new();

        fleet_request_put(r, fleet_key_of(ROW_HEALTH, site), health);
        tables_commit(fleet_tables(), r, &w->mailbox, on_health_stored, NULL);
    }
    json_decref(stored);
    json_decref(health);
    json_decref(parsed);
}

static uint64_t hash_device_topics(const json_t *devices)
{
    uint64_t hash = 0;

    for (size_t i = 0; i < json_array_size(devices); i++) {
        const char *name = json_text_at(json_array_get(devices, i), "name");
        const char *topic = json_text_at(json_array_get(devices, i), "topic");

        hash = hash_bytes_seeded(topic, strlen(topic), hash_bytes_seeded(name, strlen(name), hash));
    }
    return hash;
}

void fleet_health_refresh(struct view site)
{
    struct fed_peer  *p = fed_known_site(site);
    json_t          *row = p ? fleet_row_get(ROW_HEALTH, p->name) : NULL,
           *progress = p ? fleet_row_get(ROW_PROGRESS, p->name) : NULL;
    const json_t     *alarms = json_object_get(row, "alarms");
    struct buffer     names = { 0 };
    struct fed_health health = { .is_known = row != NULL,
                                 .clients = fleet_number(row, "clients"),
                                 .alarm_count = fleet_number(row, "alarm_count"),
                                 .clock_offset_s = json_integer_value(json_object_get(row, "clock_offset_s")) };

    health.device_topics = hash_device_topics(json_object_get(row, "devices"));
    for (size_t i = 0; i < json_array_size(alarms); i++)
        buffer_printf(&names, "%s%s", i ? ", " : "", json_text_at(json_array_get(alarms, i), "name"));
    fed_copy_text(health.alarms, sizeof(health.alarms), buffer_view(&names));
    fed_copy_text(health.bundle, sizeof(health.bundle),
                  view_of(json_text_at(json_object_get(progress, "bundle"), "version")));
    fed_lock();
    if (p) {
        p->health = health;
        fed_peer_note_news(p);
    }
    fed_unlock();
    buffer_fini(&names);
    json_decref(progress);
    json_decref(row);
}
