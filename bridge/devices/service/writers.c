/* writers.c - see writers.h. */
#include "bridge/devices/service/writers.h"

#include <stdlib.h>

#include "bridge/devices/service/intake.h"
#include "broker/lib/base/awaited.h"
#include "broker/lib/base/mem.h"

struct answer_wait {
    struct awaited awaited;
    json_t        *answer;
};

static writers_answer_fn *_Atomic rule_fallback;

void writers_set_rule_fallback(writers_answer_fn *answered)
{
    rule_fallback = answered;
}

void writers_answer_rule(const char *rule_id, json_t *answer)
{
    writers_answer_fn *answered = rule_fallback;

    if (answered)
        answered(mem_strdup(rule_id), answer);
}

bool writers_submit(const struct writer_command *command, writers_answer_fn *answered, void *arg)
{
    return intake_submit_for_writer(command, (struct answer_receiver){ answered, arg });
}

static void wake_waiting_thread(void *answer_wait, json_t *answer)
{
    struct answer_wait *w = answer_wait;

    w->answer = json_deep_copy(answer);
    if (!awaited_answer(&w->awaited))
        return;
    json_decref(w->answer);
    free(w);
}

bool writers_submit_and_wait(const struct writer_command *command, json_t **answer)
{
    struct answer_wait *w = mem_zalloc(sizeof(*w));
    bool                is_submitted;

    awaited_init(&w->awaited, "a device");
    is_submitted = writers_submit(command, wake_waiting_thread, w);
    if (is_submitted && !awaited_in_time(&w->awaited) && awaited_leave(&w->awaited)) {
        *answer = json_pack("{s:s, s:s}", "result", "unknown", "reason", "no answer came in time; send the same id again");
        return true;
    }
    if (is_submitted)
        *answer = w->answer;
    free(w);
    return is_submitted;
}
