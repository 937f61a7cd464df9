/* url_template.c - see url_template.h. */
#include "broker/lib/client/url_template.h"

#include "broker/lib/client/http_client.h"

struct values {
    placeholder_fn *lookup;
    void           *arg;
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
        http_escape(buffer_view(&value), out);
    buffer_fini(&value);
    return has;
}

bool url_render(const struct text_template *t, placeholder_fn *lookup, void *arg, struct buffer *out)
{
    struct values v = { .lookup = lookup, .arg = arg };
    bool          ok = template_render(t, escaped, &v, TEMPLATE_EMPTY, out);

    assert(ok);    /* only TEMPLATE_FAIL fails */
    (void)ok;
    return !v.way_out;
}
