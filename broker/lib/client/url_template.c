/* url_template.c - see url_template.h. */
#include "broker/lib/client/url_template.h"

#include "broker/lib/client/http_client.h"

struct values {
    placeholder_fn *lookup;
    void           *arg;
    bool            keeps_slashes;
    bool            way_out;
};

static bool all_dots(struct view v)
{
    while (v.len > 0 && v.p[v.len - 1] == '.')
        v.len--;
    return v.len == 0;
}

/* The value makes "." or ".." of the segment that it ends. */
static bool is_way_out(struct view value, struct view url)
{
    size_t begun = 0;

    if (value.len == 0 || !all_dots(value) || view_find(url, '?') < url.len)
        return false;
    while (begun < url.len && url.p[url.len - 1 - begun] != '/')
        begun++;
    return begun + value.len <= 2 && all_dots(view_skip(url, url.len - begun));
}

static struct view first_level(struct view value)
{
    return (struct view){ value.p, view_find(value, '/') };
}

static bool has_dot_level(struct view value)
{
    for (;;) {
        struct view level = first_level(value);

        if (level.len > 0 && level.len <= 2 && all_dots(level))
            return true;
        if (level.len == value.len)
            return false;
        value = view_skip(value, level.len + 1);
    }
}

static void put_value(const struct values *v, struct view value, struct buffer *out)
{
    bool in_path = view_find(buffer_view(out), '?') == buffer_len(out);

    if (v->keeps_slashes && in_path && !has_dot_level(value)) {
        for (struct view level; (level = first_level(value)).len < value.len; value = view_skip(value, level.len + 1)) {
            http_escape(level, out);
            buffer_append(out, "/", 1);
        }
    }
    http_escape(value, out);
}

static bool escaped(void *arg, struct view name, struct buffer *out)
{
    struct values *v = arg;
    struct buffer  value;
    bool           has;

    buffer_init(&value);
    has = v->lookup(v->arg, name, &value);
    if (has && is_way_out(buffer_view(&value), buffer_view(out))) {
        v->way_out = true;
        has = false;
    }
    if (has)
        put_value(v, buffer_view(&value), out);
    buffer_fini(&value);
    return has;
}

static bool render(const struct text_template *t, struct values v, struct buffer *out)
{
    bool ok = template_render(t, escaped, &v, TEMPLATE_EMPTY, out);

    assert(ok);    /* only TEMPLATE_FAIL fails */
    (void)ok;
    return !v.way_out;
}

bool url_render(const struct text_template *t, placeholder_fn *lookup, void *arg, struct buffer *out)
{
    return render(t, (struct values){ .lookup = lookup, .arg = arg }, out);
}

bool url_render_levels(const struct text_template *t, placeholder_fn *lookup, void *arg, struct buffer *out)
{
    return render(t, (struct values){ .lookup = lookup, .arg = arg, .keeps_slashes = true }, out);
}
