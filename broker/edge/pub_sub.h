#pragma once
/* pub_sub.h - the commands pub and sub, with the options of nanomq_cli. argv[0] is the command. Both return the exit code. */

int pub_main(int argc, char **argv);
int sub_main(int argc, char **argv);
