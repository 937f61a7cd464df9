/*
 * double_close.c - preloaded into a program: it aborts when it closes a descriptor that is not open.
 *
 * Such a call is harmless until another thread has opened a file under the same number, so a test rarely sees its effect.
 *
 * Thread: any.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int close(int fd)
{
    long result = syscall(SYS_close, fd);

    if (result != 0 && errno == EBADF && fd >= 0) {
        (void)fprintf(stderr, "descriptor %d was closed twice\n", fd);
        abort();
    }
    return (int)result;
}
