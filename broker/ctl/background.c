/* background.c - `emqx start`: the node goes on in the background, and the command ends once the node answers. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "broker/ctl/ctl.h"

enum { POLL_US = 20000 };

static int wait_for_node(pid_t child, const char *data_dir, const char *output)
{
    while (ctl_client_pid(data_dir) != child) {
        if (waitpid(child, NULL, WNOHANG) != 0) {
            (void)printf("Error: the node did not start; see %s\n", output);
            return 1;
        }
        (void)usleep(POLL_US);
    }
    (void)printf("Mainspring is started; its console output is in %s\n", output);
    return 0;
}

/* The caller's terminal or pipe must not stay open in the node. */
static void detach(int output_fd)
{
    int nothing = open("/dev/null", O_RDONLY);

    (void)setsid();
    (void)dup2(output_fd, STDOUT_FILENO);
    (void)dup2(output_fd, STDERR_FILENO);
    if (nothing > STDIN_FILENO) {
        (void)dup2(nothing, STDIN_FILENO);
        (void)close(nothing);
    }
}

int ctl_fork_node(const char *data_dir)
{
    char *output = NULL;
    int   fd, code = 1;
    pid_t child;

    if (ctl_client_pid(data_dir) > 0) {
        (void)printf("Node is already running.\n");
        return 1;
    }
    if (asprintf(&output, "%s/console.log", data_dir) < 0)
        abort();
    (void)mkdir(data_dir, 0750);
    fd = open(output, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0640);
    child = fd >= 0 ? fork() : -1;
    if (child < 0) {
        (void)printf("Error: cannot start with output in %s: %s\n", output, strerror(errno));
    } else if (child == 0) {
        detach(fd);
        code = CTL_IS_THE_NODE;
    } else {
        code = wait_for_node(child, data_dir, output);
    }
    if (fd >= 0)
        (void)close(fd);
    free(output);
    return code;
}
