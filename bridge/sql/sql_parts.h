#pragma once
/*
 * sql_parts.h - what the sql_*.c share; nobody else includes it.
 *
 *   sql_lex.c        text to tokens
 *   sql_parse.c      tokens of an expression to a tree of struct sql_node
 *   sql_statement.c  ... of a statement to a struct sql
 *   sql_eval.c       a node to a value
 *   sql_select.c     a statement over an input: fields, conditions, FOREACH
 *   sql_group.c      GROUP BY and aggregates; sql_window.c: windows; sql_history.c: OVER; sql_join.c: FROM and JOIN
 *   sql_plan.c       splits a statement with state (sql_plan.h); sql_shape.c hashes it; sql_gather.c runs the first part
 *   sql_null.c       what null does to a function; sql_like.c: LIKE; sql_edit.c: the state that an edit keeps
 *   sql_upgrade.c    which statements may give other results than in the previous release
 *   sql_path.c       a.b[1]: reading and writing inside values
 *   sql_limits.c     bounds on the time of an evaluation and on the values that it builds
 *   sql_fn_*.c       functions, a row and a few lines each
 */
#include "bridge/sql/aggregate.h"
#include "bridge/sql/sql.h"
#include "broker/lib/expr/integer.h"

/* ---- tokens ---- */

enum token_type {
    TOKEN_END,
    TOKEN_NAME,
    TOKEN_STRING,
    TOKEN_INT,
    TOKEN_FLOAT,
    TOKEN_RANGE,
    TOKEN_COMPARE,
    TOKEN_SYMBOL,
    TOKEN_KEYWORD,
};

enum keyword {
    KW_NONE,
    KW_AND,
    KW_AS,
    KW_CASE,
    KW_DO,
    KW_ELSE,
    KW_ELSIF,
    KW_END,
    KW_FOREACH,
    KW_FROM,
    KW_IF,
    KW_IN,
    KW_INCASE,
    KW_NOT,
    KW_OR,
    KW_SELECT,
    KW_THEN,
    KW_WHEN,
    KW_WHERE,
};

enum comparison { CMP_EQ, CMP_NE, CMP_LT, CMP_LE, CMP_GT, CMP_GE, CMP_TOPIC };

static inline bool comparison_is_order(enum comparison how)
{
    return how >= CMP_LT && how <= CMP_GE;
}

struct token {
    enum token_type type;
    size_t          at;        /* where it begins */
    struct view     text;      /* NAME without its quotes; STRING likewise */
    bool            quoted;    /* NAME in double quotes: never a constant or a function */
    int64_t         number;    /* INT; RANGE: from */
    int64_t         to;        /* RANGE */
    double          real;
    char            symbol;    /* SYMBOL: one of + - * / ( ) [ ] , . and 'd' for div */
    enum comparison compare;
    enum keyword    keyword;
};

/* The token at `at`; `after_dot`: digits are an index, never a float. False: `why` says what is wrong. */
bool sql_next_token(struct view text, size_t at, bool after_dot, struct token *out, size_t *next, const char **why);

/* ---- the tree ---- */

/* New types go to the end, because sql_shape.c hashes the numbers. */
enum node_type {
    NODE_CONSTANT,
    NODE_PATH,       /* a reference: steps; the first is a key */
    NODE_RANGE,      /* `number`..`to` of args[0], or of nothing: the integers */
    NODE_LIST,
    NODE_CALL,
    NODE_ADD,
    NODE_SUBTRACT,
    NODE_MULTIPLY,
    NODE_DIVIDE,
    NODE_DIV,
    NODE_NEGATE,
    NODE_COMPARE,
    NODE_AND,
    NODE_OR,
    NODE_NOT,
    NODE_IN,         /* args[0] in one of the others */
    NODE_CASE,       /* [operand] (when then)* [else]; which are there say the flags */
    NODE_AGGREGATE,  /* the result `from` of a window */
    NODE_KEY,        /* the key `from` of its group */
    NODE_INPUT,      /* the input `from` of the row of side `to` */
    NODE_HISTORY,    /* the result `from` of a function with OVER; `path` leads into it */
    NODE_TIME,       /* System.Timestamp() */
    NODE_LOOKUP,     /* a path that begins with the name of a joined table */
    NODE_BETWEEN,    /* value, low, high */
    NODE_LIKE,       /* text, pattern [, escape] */
};

/* One step of a path: .key, or [index]. */
struct step {
    struct view      key;    /* p NULL: an index */
    struct sql_node *index;
    int              end;    /* [0] and [-0] when writing: before the first, behind the last: -1, 1; else 0 */
    struct step     *next;
};

/* What an unknown argument does to a call. */
enum null_rule : uint8_t {
    NULL_GIVES_NULL,
    NULL_IN_LIST_TOO,    /* likewise, and one list stands for the arguments */
    NULL_IS_TAKEN,       /* the function has a result of its own, as coalesce() has */
};

struct sql_node {
    enum node_type         type;
    enum comparison        compare;
    bool                   has_operand;    /* NODE_CASE */
    bool                   has_else;
    bool                   may_give_nothing;    /* NODE_CASE: without ELSE it is undefined, never null */
    bool                   is_quoted;    /* NODE_PATH: it begins with a name in double quotes */
    enum null_rule         null_rule;    /* NODE_CALL */
    uint8_t                side;         /* in a join, the input that it reads, from 1; else 0 */
    struct view            qualifier;    /* NODE_CALL: the a of a.topic(2) */
    struct value           constant;
    int64_t                from, to;    /* NODE_RANGE, NODE_AGGREGATE, NODE_KEY */
    struct step           *path;
    const struct function *function;
    struct regex          *regex;    /* of a call, when constant */
    struct sql_node       *args;     /* a list, by next */
    size_t                 count;
    struct sql_node       *next;
    struct sql_node       *older;    /* made before it: how all are found again */
};

static inline bool node_is_boolean(const struct sql_node *n)
{
    return n->type == NODE_CONSTANT && n->constant.type == VALUE_BOOL;
}

struct field {
    struct sql_node *value;    /* NULL: * */
    struct step     *name;     /* AS, or made from the value */
    bool             named;    /* it was AS */
    struct field    *next;
};

struct topic {
    struct view   filter;
    unsigned      side;    /* of a join */
    struct topic *next;
};

struct sql {
    struct arena           arena;    /* the text and every node */
    struct view            text;
    atomic_uint            more_refs;    /* beyond the first */
    struct sql_node       *newest;
    bool                   foreach;
    bool                   is_slow;
    bool                   keeps_state;
    unsigned               aggregate_kinds;    /* a bit for each enum aggregate that it calls */
    struct field          *fields;    /* SELECT; FOREACH: the last is the collection */
    struct field          *output;    /* DO, or NULL: everything and the item */
    struct sql_node       *incase;
    struct sql_node       *where;
    struct topic          *from;
    size_t                 from_count;
    struct table_join     *tables;    /* sql_plan.h, as is the next */
    struct plan           *plan;      /* never NULL if is_stateful */
    bool                   is_stateful;
    struct sql_observer    observer;     /* all zero: it has none */
};

/* ---- running ---- */

/* What struct eval's context is while a statement runs. */
struct run {
    const struct value      *scope;       /* while an index of payload.a[i] is read: the payload; or NULL */
    struct value             selected;    /* so far; looked at first */
    const struct key_filter *selected_keys; /* of `selected`, while select_fields() only appends to it; else NULL */
    struct value             extra;       /* FOREACH: its other fields and the item */
    struct sql_input        *in;
    const struct row        *row;         /* on the owner of a statement with state; else NULL */
    const struct sql_observer *observer;  /* or NULL */
    bool                     has_nulls;   /* with state or a lookup table: three-valued logic in both dialects, and for is_null() */
    bool                     is_standard; /* three-valued logic; different types have no order */
    bool                     iterated;    /* FOREACH: WHERE held, so the items were looked at */
    unsigned                 steps;       /* calls and names so far */
    uint64_t                 until_ms;    /* of the thread's processor time; 0: not asked yet */
    uint64_t                 checked_ms;  /* monotonic: the latest run_check_clock_if_due(); 0: there was none */
};

static inline struct run *run_of(struct eval *e) { return e->context; }

bool node_eval(struct eval *e, const struct sql_node *n, struct value *out);
/* A condition. False when it could not be told; *truth otherwise. */
bool node_test(struct eval *e, const struct sql_node *n, bool *truth);
/* Into run->selected, so that the next field sees it. */
bool select_fields(struct eval *e, const struct field *fields);
/* Adds everything that "*" stands for to the map. */
bool select_all(struct eval *e, struct value *map);
/* Makes `run` the context of the evaluation. */
void run_begin(struct run *run, const struct sql *s, struct eval *e, struct sql_input *in);
/* FOREACH: calls fn with each item bound. SQL_PASSED if it answers so for any. */
typedef enum sql_outcome item_fn(const struct sql *s, struct eval *e, void *arg);
enum sql_outcome run_each_item(const struct sql *s, struct eval *e, item_fn *fn, void *arg);
/* A name: selected before, an extra of FOREACH, or a column. */
bool run_variable(struct eval *e, struct view name, struct value *out);

enum null_rule function_null_rule(const struct function *f);
/* A call of split() that may keep empty fields in the standard dialect, and drops them in EMQX's. */
bool node_keeps_empty_fields(const struct sql_node *n);
/* The name NULL, in any case. It is no keyword, because EMQX takes it for a column. */
bool path_is_null(const struct step *path);
/* % stands for any text and _ for one character, unless `escape`, which may be empty, precedes them. */
bool like_matches(struct eval *e, struct view text, struct view pattern, struct view escape, bool *matches);

/* ---- limits (sql_limits.c); false: the evaluation has failed with ST_LIMIT ---- */

bool run_check_clock(struct eval *e);
/* The same, but only if the monotonic clock has advanced since the last call, because the thread's clock takes a system call. */
bool run_check_clock_if_due(struct eval *e);

/* Counts a call, a name or an item of FOREACH. The payload bounds the work of one step, and the clock their number. */
static inline bool run_count_step(struct eval *e)
{
    return LIKELY(++run_of(e)->steps % 32 != 0) || run_check_clock_if_due(e);
}

/* After result `number` of FOREACH, from 1, which began when the evaluation had spent `spent_before`: extends the limits. */
void run_allow_for_result(struct eval *e, size_t number, size_t spent_before);

/* Every list or map that a statement builds passes this check, so the code that walks a value may recurse freely. */
bool value_check_limits(struct eval *e, const struct value *v);
bool value_fail_too_deep(struct eval *e);

/* ---- paths (sql_path.c) ---- */

struct value *map_find(const struct value *map, struct view key);
/* The room that map_add_index() needs behind so many members; 0 for a map that is searched faster without an index. */
size_t map_index_bytes(size_t count);
void   map_add_index(struct value *map);
/* A map with room for `capacity` members and none in it. */
bool new_map(struct eval *e, size_t capacity, struct value *out);
/* A copy of `map` (or a new one, if it is none) in which key has this value. */
bool map_with(struct eval *e, const struct value *map, struct view key, const struct value *v, struct value *out);
bool map_without(struct eval *e, const struct value *map, struct view key, struct value *out);

/* Room for one more of `size` bytes behind the `count` that a list or map has; doubles. */
bool grow_items(struct eval *e, void **items, size_t count, size_t size);
/* Drops members whose key comes again later, so that none stands twice. */
bool map_drop_repeated(struct eval *e, struct value *map);

/* Follows the steps from `from`. Text on the way is read as JSON, and has no members if it is none. */
bool path_read(struct eval *e, const struct value *from, const struct step *path, struct value *out);
/* A copy of `into` in which the place has this value; maps and lists on the way are made. */
bool path_write(struct eval *e, const struct value *into, const struct step *path, const struct value *v,
                struct value *out);
/* a.b.c as steps; the text must outlive them. */
struct step *path_of_text(struct eval *e, struct view path);

/* ---- values ---- */

/* -1, 0, 1 in *order. Numbers and text that reads as one compare as numbers; false: they cannot be compared. */
bool value_compare(struct eval *e, const struct value *a, const struct value *b, int *order);
bool value_same(const struct value *a, const struct value *b);    /* exactly: 1 is not 1.0 */
/* ST_OK, ST_INVALID (no JSON), or a bound of the evaluation was reached (its status says so). Strings without escapes
 * point into the text. */
enum status json_read(struct eval *e, struct view text, struct value *out);
/* The same, but the evaluation remembers the result. The text must stay as it is until eval_again(), as that of a value does. */
enum status json_read_once(struct eval *e, struct view text, struct value *out);
/* Text that is JSON stands for what it says; anything else for itself. */
bool value_from_json(struct eval *e, const struct value *v, struct value *out);
static inline bool value_is_none(const struct value *v) { return v->type <= VALUE_NULL; }
static inline bool value_is_number(const struct value *v) { return v->type == VALUE_INT || v->type == VALUE_FLOAT; }
/* Of a number. */
static inline double real_of(const struct value *v) { return v->type == VALUE_INT ? (double)v->number : v->real; }

/* ---- functions: first ours, then those of functions_text.c and functions_data.c ---- */

extern const struct function sql_math_functions[];
extern const struct function sql_convert_functions[];
extern const struct function sql_collection_functions[];
extern const struct function sql_codec_functions[];
extern const struct function sql_text_functions[];
extern const struct function sql_time_functions[];
extern const struct function sql_message_functions[];
extern const struct function sql_outside_functions[];
extern const struct function sql_term_functions[];
extern const struct function sql_schema_functions[];
extern const struct function sql_slow_functions[];    /* those that wait for others */

const struct function *sql_function_find(struct view name);
/* All of them, table by table; NULL: there are no more. */
const struct function *sql_function_table(size_t i);
