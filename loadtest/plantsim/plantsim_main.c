/* plantsim_main.c - mainspring-plantsim: the publishers of a plant, and a verdict on what became of their messages. */
#include "loadtest/plantsim/certificates.h"
#include "loadtest/plantsim/run.h"
#include "loadtest/plantsim/verdict.h"

#define PRINT_START_UNIX_S 1767225600u /* fixed, so that the output depends on the options alone */

static struct stream *next_stream(struct plant *p)
{
    struct stream *first = NULL;

    for (size_t i = 0; i < p->device_count; i++) {
        struct stream *s = device_next_stream(&p->devices[i]);

        if (s && (!first || s->due_us < first->due_us))
            first = s;
    }
    return first;
}

/* One line each: topic, QoS, payload. A binary payload is in hexadecimal. */
static bool print_messages(struct plant *p, const struct plantsim_options *o)
{
    struct payload_context context = { 1, PRINT_START_UNIX_S * SECOND_US, o->noise_percent / 100 };
    struct buffer          payload = { 0 };

    for (struct stream *s; (s = next_stream(p)) && (double)s->due_us < o->seconds * SECOND_US; stream_advance(s)) {
        struct view bytes;

        payload_write(&payload, s, &context, 0);
        s->seq++;
        bytes = buffer_view(&payload);
        (void)printf("%s %u %.*s", s->topic, s->qos, s->class == CLASS_WAVEFORM ? 0 : (int)bytes.len, bytes.p);
        for (size_t i = 0; s->class == CLASS_WAVEFORM && i < bytes.len; i++)
            (void)printf("%02x", (uint8_t)bytes.p[i]);
        (void)printf("\n");
    }
    buffer_fini(&payload);
    return (fflush(stdout) == 0 && !ferror(stdout)) || plantsim_error("cannot write to standard output");
}

static bool execute(struct plant *p, const struct plantsim_options *o)
{
    struct verdict v;

    switch (o->command) {
    case PLANTSIM_RUN:   return run_plant(p, o);
    case PLANTSIM_PRINT: return print_messages(p, o);
    case PLANTSIM_CERTS: return certificates_write(p, o);
    default:             return verdict_judge(&v, o->ledgers) && verdict_report(&v, true, o->json);
    }
}

int main(int argc, char **argv)
{
    struct plantsim_options o;
    struct plant            p;
    int                     status = plantsim_options_parse(&o, argc, argv);

    if (status >= 0)
        return status;
    plant_init(&p, &o);
    status = execute(&p, &o) ? 0 : 1;
    plant_fini(&p);
    return status;
}
