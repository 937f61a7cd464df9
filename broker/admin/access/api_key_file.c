/* api_key_file.c - see api_key_file.h. */
#include "broker/admin/access/api_key_file.h"

#include <stdlib.h>

#include "broker/lib/base/csv.h"
#include "broker/lib/base/log.h"
#include "broker/lib/base/mem.h"
#include "broker/lib/mqtt/utf8.h"

enum { KEY, SECRET, ROLE, SCOPES };

static bool find_role(struct view text, enum role *out)
{
    for (unsigned i = 0; i < ROLES; i++) {
        if (text_is_word(text, role_name((enum role)i))) {
            *out = (enum role)i;
            return true;
        }
    }
    return false;
}

/* Returns NULL, or what is wrong with the line. */
static const char *parse_line(struct csv *c, struct view line, enum role *role)
{
    const char *wrong = csv_split(c, line);

    *role = ROLE_ADMINISTRATOR;
    if (wrong)
        return wrong;
    if (c->field_count <= SECRET || c->fields[KEY].len == 0 || c->fields[SECRET].len == 0 ||
        view_find(c->fields[KEY], ':') < c->fields[KEY].len)
        return "expected key:secret[:role[:scopes]]";
    if (!utf8_valid(line, false))
        return "the line is not UTF-8; save the file as UTF-8";
    if (c->field_count > SCOPES + 1) /* without its namespace, the key would be allowed more than the line says */
        return "namespaces are not supported; expected key:secret[:role[:scopes]], and quotes around a secret "
               "that contains a colon";
    if (c->field_count > ROLE && c->fields[ROLE].len > 0 && !find_role(c->fields[ROLE], role))
        return "the role is not administrator, viewer or publisher";
    return NULL;
}

/* As in EMQX, a scope that the key cannot have is dropped, and the key gets the others. */
static struct scopes parse_scopes(const struct csv *c, enum role role)
{
    enum scope_holder holder = identity_scope_holder(IDENTITY_KEY, role);
    struct scopes     all = { .is_limited = c->field_count > SCOPES };

    for (struct view rest = all.is_limited ? c->fields[SCOPES] : VIEW(""); rest.len > 0;) {
        size_t        len = view_find(rest, ',');
        struct view   name = text_trim((struct view){ rest.p, len });
        struct scopes one = { .is_limited = true };

        if (scopes_add(&one, name) && !scopes_misfit(one, holder))
            all.bits |= one.bits;
        else if (name.len > 0)
            text_file_warn(c->file, "a scope is unknown, or not for a key of this role, and is dropped");
        rest = view_skip(rest, min_size(len + 1, rest.len));
    }
    if (scopes_mix_privileges(all)) {
        text_file_warn(c->file, "the scope system is dropped, because it would undo the limit to the other scopes");
        all.bits &= ~(UINT32_C(1) << SCOPE_SYSTEM);
    }
    return scopes_simplified(all, holder);
}

static bool load_line(struct csv *c, struct view line, json_t *line_of_key, api_key_file_fn *store)
{
    enum role   role;
    const char *wrong = parse_line(c, line, &role);
    char       *key;
    struct scopes scopes;
    enum status st;

    if (wrong) {
        text_file_leave_out(c->file, "%s", wrong);
        return false;
    }
    key = mem_strndup(c->fields[KEY]);
    if (json_object_get(line_of_key, key))
        text_file_warn(c->file, "this line replaces line %lld, which has the same key",
                       json_integer_value(json_object_get(line_of_key, key)));
    (void)json_object_set_new(line_of_key, key, json_integer(c->file->line));
    scopes = parse_scopes(c, role);
    st = store ? store(key, c->fields[SECRET], role, scopes) : ST_OK;
    if (st != ST_OK)
        text_file_leave_out(c->file, "the key was not stored: %s", status_text(st));
    free(key);
    return st == ST_OK;
}

static unsigned load_lines(struct text_file *f, json_t *line_of_key, api_key_file_fn *store)
{
    struct csv csv;
    unsigned   count = 0;

    csv_init(&csv, f, ':');
    for (struct view line; text_file_next_line(f, &line);) {
        if (text_trim(line).p[0] != '#')
            count += load_line(&csv, line, line_of_key, store);
    }
    csv_fini(&csv);
    return count;
}

static void log_problem(void *path, unsigned line, bool left_out, const char *reason)
{
    if (left_out)
        log_error(NULL, "api_key_bootstrap_line_ignored file=%s line=%u reason=\"%s\"", (const char *)path, line,
                  reason);
    else
        log_warn(NULL, "api_key_file_warning file=%s line=%u reason=\"%s\"", (const char *)path, line, reason);
}

json_t *api_key_file_load(const struct conf *conf, api_key_file_fn *store)
{
    struct text_file f;
    char            *path;
    json_t          *line_of_key = NULL;

    if (!conf->api_key.bootstrap_file[0])
        return NULL;
    path = conf_expand_path(conf, conf->api_key.bootstrap_file);
    if (text_file_open(&f, path) == ST_OK) {
        unsigned keys;

        f.problem = log_problem;
        f.problem_arg = path;
        line_of_key = json_object();
        keys = load_lines(&f, line_of_key, store);
        log_info(NULL, "api_keys_read path=%s keys=%u", path, keys);
    } else {
        log_error(NULL, "api_key_bootstrap_failed path=%s reason=\"%s\"", path, f.error);
    }
    text_file_close(&f);
    free(path);
    return line_of_key;
}

bool api_key_file_scan(const struct conf *conf, api_key_file_fn *fn)
{
    struct text_file f;
    char            *path;
    bool             is_open;

    if (!conf->api_key.bootstrap_file[0])
        return false;
    path = conf_expand_path(conf, conf->api_key.bootstrap_file);
    is_open = text_file_open(&f, path) == ST_OK;
    if (is_open) {
        json_t *line_of_key = json_object();

        (void)load_lines(&f, line_of_key, fn);
        json_decref(line_of_key);
    }
    text_file_close(&f);
    free(path);
    return is_open;
}
