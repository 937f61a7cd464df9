/* format_json_lines.c - one JSON object on each line. */
#include <stdlib.h>

#include "bridge/azure/lake/text_stream.h"
#include "broker/lib/base/mem.h"

struct json_lines_writer {
    struct text_stream stream;
    struct view        row;    /* in the evaluation's text */
};

static void close_writer(void *writer)
{
    struct json_lines_writer *w = writer;

    text_stream_fini(&w->stream);
    free(w);
}

static void *open_writer(const json_t *spec, struct byte_sink *out, struct buffer *why)
{
    struct json_lines_writer *w = mem_zalloc(sizeof(*w));

    if (text_stream_init(&w->stream, spec, out, why))
        return w;
    close_writer(w);
    return NULL;
}

static bool prepare_row(void *writer, struct eval *e, const struct value *record)
{
    struct json_lines_writer *w = writer;

    text_begin(e);
    if (!file_value_is_text(e, VIEW(""), record) || !text_add_json(e, record))
        return false;
    w->row = buffer_view(&e->text);
    return true;
}

static void append_row(void *writer)
{
    struct json_lines_writer *w = writer;

    text_stream_write_line(&w->stream, w->row);
}

static void finish_file(void *writer)
{
    text_stream_finish(&((struct json_lines_writer *)writer)->stream);
}

const struct file_format format_json_lines = {
    .name = "json_lines",
    .extension = ".jsonl",
    .content_type = "application/jsonl",
    .open = open_writer,
    .prepare = prepare_row,
    .append = append_row,
    .finish = finish_file,
    .close = close_writer,
};
