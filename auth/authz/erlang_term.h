#pragma once
/*
 * erlang_term.h - Erlang terms as file:consult() reads them: what acl.conf is written in.
 *
 *      {allow, {username, "joe"}, publish, ["t/${clientid}", {eq, "t/#"}]}.
 *
 * Read are tuples, lists, atoms, integers, strings and binaries ("x" and
 * <<"x">> are both TERM_TEXT, as UTF-8). Variables, maps, funs and floats are not: a
 * rule has no use for them. "" and [] are the same to Erlang and nearly so
 * here: see term_is_empty().
 *
 * Ownership  terms live in the reader's arena; their text, too.
 * Threads    one.
 * Bounds     TERM_DEPTH; memory is a small multiple of the text.
 */
#include "broker/lib/base/arena.h"
#include "broker/lib/base/view.h"

#define TERM_DEPTH 32

enum term_kind { TERM_ATOM, TERM_INTEGER, TERM_TEXT, TERM_TUPLE, TERM_LIST };

struct term {
    enum term_kind kind;
    unsigned       line;       /* where it starts, from 1 */
    struct view    written;    /* as it stands in the source */
    struct view    text;       /* ATOM, TEXT */
    long long      integer;
    struct term   *first;      /* TUPLE, LIST */
    struct term   *next;       /* behind it in the same tuple or list */
    unsigned       count;
};

struct term_reader {
    struct view   source;    /* borrowed for as long as terms are looked at */
    size_t        at;
    unsigned      line;
    struct arena *arena;
    char          error[120];    /* after TERM_BAD: what is wrong; `line` is where */
};

enum term_step { TERM_READ, TERM_END, TERM_BAD };

void term_reader_init(struct term_reader *r, struct view source, struct arena *arena);
/* The next term that ends with a full stop. */
MUST_USE enum term_step term_read(struct term_reader *r, struct term **out);

/* The n-th element from 0, or NULL. */
const struct term *term_at(const struct term *t, unsigned n);
bool term_is_atom(const struct term *t, const char *name);    /* false for NULL */
static inline bool term_is_empty(const struct term *t)
{
    return (t->kind == TERM_LIST && t->count == 0) || (t->kind == TERM_TEXT && t->text.len == 0);
}
