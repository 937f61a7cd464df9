#pragma once
/*
 * command_writes.h - the tags and values of a command, from its JSON to a driver's request, and what the answer says about them.
 *
 * A command has a list, `writes`, of objects with `tag` and `value`. Without the list, the command is its own only write.
 *
 * A command's output is stored with its result. With a list it is {"written":3,"tag":"force"}, and otherwise the outputs of a
 * method, which are an array. It may be empty.
 *
 * Threads    the service's worker.
 */
#include "bridge/devices/service/process.h"

/* Another protocol may have left the values to the owner, which knows the tags' types. This puts them into the command. */
void command_writes_resolve(json_t *command, struct live_device *d);
/* Checks every write against its tag. COMMAND_OK: `request` has them, and its text lies in `text`. Otherwise *detail is static, and
 * `output` may be filled. */
MUST_USE enum command_result command_writes_check(json_t *command, struct live_device *d,
                                                  struct process_request *request, struct buffer *text,
                                                  const char **detail, struct buffer *output);
/* `answer` is the output of process_ask(). */
void command_writes_put_output(json_t *command, struct view answer, struct buffer *output);
/* Appends the members of the answer that follow `result`, each after a comma. */
void command_writes_put_members(struct buffer *json, bool is_list, enum command_result result, struct view output);
