#pragma once
/*
 * commands.h - the sub-commands of the program. Each returns its exit code.
 *
 * Thread: main.
 */
struct options;

/* run.c */
void program_keep_arguments(char **argv); /* for a restart in place */
int  program_run(const struct options *o);
int  program_run_in_background(const struct options *o);

/* node_client.c */
int program_check(const struct options *o);
int program_doctor(const struct options *o);
int program_ctl(const struct options *o);
int program_stop(const struct options *o);
int program_print_pid(const struct options *o);
int program_ping(const struct options *o);

/* restore.c */
int program_restore(const struct options *o);

/* migrate/command.c */
int program_migrate(const struct options *given);
