#pragma once
/* sql_parser.h - a statement being read, for sql_parse.c, sql_statement.c and sql_group.c; nobody else includes it. */
#include "bridge/sql/sql_parts.h"

struct parser {
    struct sql  *sql;
    struct view  text;
    struct token token;      /* looked at */
    size_t       next;       /* where the one behind it begins */
    unsigned     depth;
    unsigned     nodes;
    bool         from_is_optional;
    bool         in_aggregate;
    bool         failed;     /* `error` has the first reason */
    char        *error;
    size_t       error_size;
};

void parser_complain(struct parser *p, const char *fmt, ...) PRINTF_LIKE(2, 3);
void parser_advance(struct parser *p);
bool parser_accept(struct parser *p, char symbol);
void parser_expect(struct parser *p, char symbol);
/* A word that is no keyword elsewhere: GROUP, BY; whatever its case. */
bool parser_accept_word(struct parser *p, const char *word);
bool parser_accept_keyword(struct parser *p, enum keyword k);
void parser_expect_keyword(struct parser *p, enum keyword k, const char *name);
struct sql_node *parser_node(struct parser *p, enum node_type type);
void             parser_add(struct sql_node *owner, struct sql_node *arg);
/* name.key[1]; NULL: it is none. */
struct step *parser_reference(struct parser *p);
/* Anything that has a value, conditions included. */
struct sql_node *parser_expression(struct parser *p);

/* ---- sql_group.c ---- */

/* Behind an aggregate's name; NULL: it is none, and nothing was read. */
struct sql_node *parse_aggregate(struct parser *p, struct view name);
/* TIMESTAMP BY, behind the topics; GROUP BY and HAVING, behind WHERE. */
void parse_timestamp(struct parser *p);
void parse_group(struct parser *p);
/* The whole statement has been read: who names what there is not any more when a window closes? */
void check_group(struct parser *p);
