#pragma once
/*
 * s7_address.h - where a variable lies in a Siemens CPU, from TIA Portal's absolute address and data type.
 *
 * Threads    any.
 */
#include "broker/lib/base/view.h"

/* The values are those on the wire. */
enum s7_area { S7_INPUTS = 0x81, S7_OUTPUTS = 0x82, S7_MEMORY = 0x83, S7_DATA_BLOCK = 0x84 };

enum s7_encoding {
    S7_BOOL,
    S7_UNSIGNED,
    S7_SIGNED,
    S7_FLOAT,
    S7_CHAR,
    S7_STRING, /* maximum length, current length and characters, each as wide as a character */
    S7_S5TIME,
    S7_DATE,
    S7_TIME_OF_DAY,
    S7_DATE_AND_TIME,
    S7_LDT,
    S7_DTL,
};

enum {
    S7_OFFSET_LIMIT = 1 << 21, /* an address on the wire has 21 bits for the byte */
    S7_VARIABLE_BYTES_MAX = 65536,
};

struct s7_type {
    const char      *name;    /* as the setting `type` has it */
    const char      *aliases; /* TIA Portal's names, separated by spaces */
    enum s7_encoding encoding;
    uint8_t          size; /* bytes; of a string, those of a character */
};

struct s7_variable {
    enum s7_area          area;
    uint16_t              block;
    uint32_t              offset;
    uint8_t               bit;
    const struct s7_type *type;
    uint16_t              length; /* of a string, in characters */
    uint32_t              count;  /* of an array; 0: a single value */
    const char           *zone;   /* of a time, as in siemens_time.h */
};

/* An elementary type by any of its names, in any letter case; NULL: there is none. */
const struct s7_type *s7_type_find(struct view name);

/* Reads "Real", "f32", "String[20]" or "Array[0..9] of Int" into type, length and count. Returns NULL, or what is wrong. */
MUST_USE const char *s7_type_parse(struct view text, struct s7_variable *v);
/* Reads "DB10.DBD4" or "%M0.1", and its type. Without a type, the address gives bool, u8, u16 or u32. Returns NULL, or
 * what is wrong. */
MUST_USE const char *s7_variable_parse(struct view address, struct view type, struct s7_variable *out);

/* Write texts that s7_variable_parse() reads back. */
void s7_address_format(const struct s7_variable *v, char *text, size_t size);
void s7_type_format(const struct s7_variable *v, char *text, size_t size);

/* Bytes from one element of an array to the next; 0 for bits. */
uint32_t s7_element_stride(const struct s7_variable *v);
/* Bytes from v->offset to the variable's end. */
uint32_t s7_variable_size(const struct s7_variable *v);
