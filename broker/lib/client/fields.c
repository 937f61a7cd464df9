/* fields.c - see fields.h. */
#include "broker/lib/client/fields.h"

#include <stdlib.h>
#include <strings.h>

#include "broker/lib/base/mem.h"

static void add(struct fields *f, const char *name, const struct conf_value *value)
{
    struct buffer text;

    if (!name || !value)
        return;
    buffer_init(&text);
    if (conf_value_is_scalar(value))
        buffer_append_view(&text, view_of(value->text));
    else
        conf_value_print(value, &text, false);
    f->items = mem_realloc(f->items, (f->count + 1) * sizeof(*f->items));
    f->items[f->count++] = (struct field){ name, template_new(buffer_view(&text)) };
    buffer_fini(&text);
}

void fields_read(const struct conf_value *map, struct fields *out)
{
    *out = (struct fields){ 0 };
    for (uint32_t i = 0; map && i < map->count; i++) {
        if (map->type == CONF_V_OBJECT) {
            add(out, map->keys[i], map->items[i]);
        } else if (map->type == CONF_V_ARRAY) {
            const struct conf_value *name = conf_value_get(map->items[i], VIEW("name"));

            name = name ? name : conf_value_get(map->items[i], VIEW("key"));
            add(out, name ? name->text : NULL, conf_value_get(map->items[i], VIEW("value")));
        }
    }
}

void fields_fini(struct fields *f)
{
    for (size_t i = 0; i < f->count; i++)
        template_free(f->items[i].value);
    free(f->items);
}

const struct field *fields_find(const struct fields *f, const char *name)
{
    for (size_t i = 0; i < f->count; i++) {
        if (strcasecmp(f->items[i].name, name) == 0)
            return &f->items[i];
    }
    return NULL;
}
