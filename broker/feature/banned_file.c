/* banned_file.c - banned.bootstrap_file: EMQX's CSV of bans. */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/log.h"
#include "broker/feature/banned.h"

enum column { COLUMN_AS, COLUMN_WHO, COLUMN_REASON, COLUMN_AT, COLUMN_UNTIL, COLUMN_BY, COLUMNS };

/* Seconds since 1970, RFC 3339 in UTC, "infinity" or nothing. */
static bool read_time(struct view v, uint64_t otherwise, uint64_t *out)
{
    char      text[40], *end;
    struct tm tm = { 0 };

    *out = otherwise;
    if (v.len == 0 || view_eq_str(v, "infinity"))
        return true;
    if (v.len >= sizeof(text))
        return false;
    memcpy(text, v.p, v.len);
    text[v.len] = '\0';
    *out = strtoull(text, &end, 10);
    if (*end == '\0')
        return true;
    end = strptime(text, "%Y-%m-%dT%H:%M:%S", &tm);
    if (!end)
        return false;
    *out = (uint64_t)timegm(&tm);
    return true;
}

/* The next field of a line; "..." may have commas in it. */
static struct view next_field(struct view *rest)
{
    bool        quoted = rest->len > 0 && rest->p[0] == '"';
    struct view field;
    size_t      end;

    if (quoted)
        *rest = view_skip(*rest, 1);
    end = view_find(*rest, quoted ? '"' : ',');
    field = (struct view){ rest->p, end };
    *rest = view_skip(*rest, end);
    end = view_find(*rest, ',');
    *rest = view_skip(*rest, min_size(end + 1, rest->len));
    return field;
}

static void read_columns(struct view line, enum column *columns, unsigned *count)
{
    static const char *const names[COLUMNS] = { "as", "who", "reason", "at", "until", "by" };

    for (*count = 0; line.len > 0 && *count < COLUMNS; (*count)++) {
        struct view name = next_field(&line);

        columns[*count] = COLUMNS;
        for (unsigned i = 0; i < COLUMNS; i++)
            if (view_eq_str(name, names[i]))
                columns[*count] = (enum column)i;
    }
}

static bool take_line(struct broker *b, struct view line, const enum column *columns, unsigned count)
{
    struct view field[COLUMNS + 1] = { { NULL, 0 } };
    struct ban  ban;

    for (unsigned i = 0; i < count; i++)
        field[columns[i]] = next_field(&line);
    ban.who = field[COLUMN_WHO];
    ban.reason = field[COLUMN_REASON];
    ban.by = field[COLUMN_BY];
    return ban_as_parse(field[COLUMN_AS], &ban.as) && read_time(field[COLUMN_AT], clock_unix_ms() / 1000, &ban.at_s) &&
           read_time(field[COLUMN_UNTIL], BAN_FOR_EVER, &ban.until_s) && banned_put(b, &ban) == ST_OK;
}

enum status banned_load(struct broker *b, const char *path, unsigned *taken)
{
    FILE       *f = fopen(path, "re");
    char       *text = NULL;
    size_t      size = 0;
    ssize_t     len;
    enum column columns[COLUMNS];
    unsigned    count = 0, line = 0;

    if (!f)
        return ST_IO;
    *taken = 0;
    while ((len = getline(&text, &size, f)) > 0) {
        struct view v = { text, (size_t)len };

        line++;
        while (v.len > 0 && (v.p[v.len - 1] == '\n' || v.p[v.len - 1] == '\r'))
            v.len--;
        if (v.len == 0)
            continue;
        if (count == 0)
            read_columns(v, columns, &count);
        else if (take_line(b, v, columns, count))
            (*taken)++;
        else
            log_warn(NULL, "ban_ignored file=%s line=%u reason=\"cannot be read\"", path, line);
    }
    free(text);
    (void)fclose(f);
    return ST_OK;
}
