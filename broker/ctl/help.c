/* help.c - the usage of commands, and what `ctl` says after a typing error or a name that does not exist. */
#include "broker/ctl/command.h"
#include "broker/lib/base/text/edit_distance.h"

enum { USAGE_WIDTH = 110, HELP_COLUMN = 34 };

/* The word of a command's name at this position; empty if it has fewer. */
static struct view word_at(const struct ctl_command *c, size_t position)
{
    struct view rest = view_of(c->words);

    for (; position > 0; position--)
        rest = view_skip(rest, min_size(view_find(rest, ' ') + 1, rest.len));
    return (struct view){ rest.p, view_find(rest, ' ') };
}

static bool is_group(const char *word)
{
    size_t                    count;
    const struct ctl_command *all = ctl_commands(&count);

    while (word && count > 0 && !view_eq_str(word_at(&all[count - 1], 0), word))
        count--;
    return word && count > 0;
}

/* ---- usage ---- */

/* Goes on at `column`, breaks at spaces, and begins each further line with `indent`. Returns the last line's length. */
static size_t put_wrapped(struct buffer *out, struct view text, size_t column, const char *indent)
{
    while (text.len > 0) {
        struct view word = { text.p, view_find(text, ' ') };

        if (column + 1 + word.len > USAGE_WIDTH) {
            buffer_printf(out, "\n%s", indent);
            column = strlen(indent);
        }
        buffer_printf(out, " %.*s", VIEW_ARG(word));
        column += 1 + word.len;
        text = view_skip(text, min_size(word.len + 1, text.len));
    }
    return column;
}

static void put_command(struct buffer *out, const struct ctl_command *c)
{
    static const char help_indent[] = "                                   #";
    size_t            column;

    _Static_assert(sizeof(help_indent) == HELP_COLUMN + 3, "the # stands in its column");
    buffer_printf(out, "%s", c->words);
    column = put_wrapped(out, view_of(c->params), strlen(c->words), "   ");
    if (column > HELP_COLUMN && column + strlen(c->help) + 3 > USAGE_WIDTH) {
        buffer_printf(out, "\n");
        column = 0;
    }
    buffer_printf(out, "%*s #", (int)(HELP_COLUMN - min_size(column, HELP_COLUMN)), "");
    (void)put_wrapped(out, view_of(c->help), max_size(column, HELP_COLUMN) + 2, help_indent);
    buffer_printf(out, "\n");
}

void ctl_usage(struct buffer *out, const char *first)
{
    size_t                    count;
    const struct ctl_command *all = ctl_commands(&count);
    bool                      is_of_all = !is_group(first);

    if (is_of_all)
        buffer_printf(out, "Usage: mainspring ctl [--data DIR | -c FILE] COMMAND [--json] [--here]\n");
    for (size_t i = 0; i < count; i++) {
        if (is_of_all && (i == 0 || !view_eq(word_at(&all[i - 1], 0), word_at(&all[i], 0)))) {
            for (int n = 0; n < USAGE_WIDTH; n++)
                buffer_append(out, "-", 1);
            buffer_append(out, "\n", 1);
        }
        if (is_of_all || view_eq_str(word_at(&all[i], 0), first))
            put_command(out, &all[i]);
    }
}

/* ---- words that are no command ---- */

/* Among the first words if `group` is NULL, else among the group's second words. Empty: none is near, or it is one of them. */
static struct view nearest_word(const char *group, const char *typed)
{
    size_t                    count;
    const struct ctl_command *all = ctl_commands(&count);
    unsigned                  least = min_u32(3, (uint32_t)strlen(typed) / 2 + 1);
    struct view               nearest = VIEW_NONE;

    for (size_t i = 0; i < count; i++) {
        struct view word = word_at(&all[i], group ? 1 : 0);
        unsigned    distance = edit_distance(view_of(typed), word);

        if (distance < least && (!group || view_eq_str(word_at(&all[i], 0), group))) {
            least = distance;
            nearest = word;
        }
    }
    return least > 0 ? nearest : VIEW_NONE;
}

static void put_groups(struct buffer *out)
{
    size_t                    count, column = strlen("The commands begin with:");
    const struct ctl_command *all = ctl_commands(&count);

    buffer_printf(out, "The commands begin with:");
    for (size_t i = 0; i < count; i++) {
        if (i == 0 || !view_eq(word_at(&all[i - 1], 0), word_at(&all[i], 0)))
            column = put_wrapped(out, word_at(&all[i], 0), column, " ");
    }
    buffer_printf(out, "\n");
}

void ctl_explain_unknown(const char *const *words, size_t count, struct buffer *out)
{
    bool        is_known = is_group(words[0]);
    struct view nearest = !is_known   ? nearest_word(NULL, words[0])
                          : count > 1 ? nearest_word(words[0], words[1])
                                      : VIEW_NONE;

    if (is_known) {
        if (nearest.len > 0)
            buffer_printf(out, "Did you mean \"%s %.*s\"?\n", words[0], VIEW_ARG(nearest));
        ctl_usage(out, words[0]);
        return;
    }
    buffer_printf(out, "Error: unknown command \"%.100s\".\n", words[0]);
    if (nearest.len > 0)
        buffer_printf(out, "Did you mean \"%.*s\"?\n", VIEW_ARG(nearest));
    else
        put_groups(out);
    buffer_printf(out, "Usage: mainspring ctl help [COMMAND]\n");
}

/* ---- names that do not exist ---- */

/* The command's first argument, or the second if the first only says what kind of name follows. */
static const char *name_in(const char *const *words, size_t count)
{
    size_t                    rows, at = 0;
    const struct ctl_command *all = ctl_commands(&rows);

    for (size_t i = 0; i < rows; i++)
        at = max_size(at, ctl_words_matched(words, count, all[i].words));
    if (at < count && (strcmp(words[0], "banned") == 0 || strcmp(words[at], "--name") == 0))
        at++;
    return words[min_size(at, count - 1)];
}

void ctl_explain_not_found(const char *const *words, size_t count, struct buffer *out)
{
    /* The first row that fits counts. */
    static const struct {
        const char *command, *thing, *lister;
    } things[] = {
        { "clients", "session", "clients list" },
        { "subscriptions", "session with such subscriptions", "subscriptions list" },
        { "topics", "subscribed topic filter", "topics list" },
        { "exclusive", "exclusive topic", "exclusive list" },
        { "admins", "dashboard user", "admins list" },
        { "api_keys", "API key", "api_keys list" },
        { "admitted", "admitted client", "admitted list" },
        { "authn delete-user", "authenticator and user", "authn list` and `authn users ID" },
        { "authn delete-unused", "removed authenticator with stored users", "authn list" },
        { "authn", "authenticator", "authn list" },
        { "authz cache-clean", "session", "clients list" },
        { "authz", "authorization source", "authz list" },
        { "banned", "ban", "banned list" },
        { "streams cancel", "replay", "streams replays" },
        { "streams", "stream", "streams list" },
        { "mq", "queue", "mq list" },
        { "rules", "rule", "rules list" },
        { "actions dead-letters", "action", "actions list" },
        { "actions", "orphaned queue", "actions orphans" },
        { "devices", "device", "devices list" },
        { "federation", "site or link", "federation" },
        { "sites", "site", "sites list" },
        { "rollouts", "rollout", "rollouts list" },
        { "alarms", "active alarm", "alarms list" },
        { "trace", "trace", "trace list" },
        { "traces", "trace", "traces list" },
        { "exhook", "ExHook server", "exhook list" },
        { "listeners", "listener", "listeners" },
        { "conf cluster_sync", "change", "conf cluster_sync status" },
        { "log", "log output", "log handlers list" },
    };

    for (size_t i = 0; i < ARRAY_LEN(things) && count > 2; i++) {
        if (!ctl_words_matched(words, count, things[i].command))
            continue;
        buffer_printf(out, "There is no %s \"%s\". See `mainspring ctl %s`.\n", things[i].thing, name_in(words, count),
                      things[i].lister);
        return;
    }
}
