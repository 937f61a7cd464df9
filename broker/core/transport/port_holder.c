/* port_holder.c - see port_holder.h. /proc/net/tcp gives the socket's inode, /proc/PID/fd says who has it open. */
#include "broker/core/transport/port_holder.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { TCP_STATE_LISTEN = 0x0A };

/* The inode of a listening socket on the port, 0 if there is none. */
static unsigned long listening_inode(const char *table, uint16_t port)
{
    FILE         *f = fopen(table, "re");
    char          line[512];
    unsigned long found = 0;

    if (!f)
        return 0;
    while (!found && fgets(line, sizeof(line), f)) {
        unsigned      local_port = 0;
        unsigned      state = 0;
        unsigned long inode = 0;

        /* sl: local:port remote:port state queues timer retransmits uid timeout inode */
        if (sscanf(line, " %*d: %*[0-9A-F]:%x %*[0-9A-F]:%*x %x %*s %*s %*s %*s %*s %lu", &local_port, &state,
                   &inode) == 3 &&
            local_port == port && state == TCP_STATE_LISTEN)
            found = inode;
    }
    (void)fclose(f);
    return found;
}

static bool process_holds(const char *pid, unsigned long inode)
{
    char           path[300];
    char           wanted[64];
    char           link[64];
    DIR           *dir;
    struct dirent *entry;
    bool           holds = false;

    (void)snprintf(path, sizeof(path), "/proc/%.20s/fd", pid);
    (void)snprintf(wanted, sizeof(wanted), "socket:[%lu]", inode);
    dir = opendir(path);
    if (!dir)
        return false;
    while (!holds && (entry = readdir(dir)) != NULL) {
        ssize_t n = readlinkat(dirfd(dir), entry->d_name, link, sizeof(link) - 1);

        if (n > 0) {
            link[n] = '\0';
            holds = strcmp(link, wanted) == 0;
        }
    }
    (void)closedir(dir);
    return holds;
}

static void describe_process(const char *pid, char *out, size_t size)
{
    char  path[64];
    char  name[64] = "process";
    FILE *f;

    (void)snprintf(path, sizeof(path), "/proc/%.20s/comm", pid);
    f = fopen(path, "re");
    if (f && fgets(name, sizeof(name), f))
        name[strcspn(name, "\n")] = '\0';
    if (f)
        (void)fclose(f);
    (void)snprintf(out, size, "%s (pid %.20s)", name, pid);
}

void port_holder_describe(uint16_t port, char *out, size_t size)
{
    unsigned long  inode = listening_inode("/proc/net/tcp", port);
    DIR           *processes;
    struct dirent *entry;

    assert(size > 0);
    out[0] = '\0';
    if (!inode)
        inode = listening_inode("/proc/net/tcp6", port);
    if (!inode)
        return;
    (void)snprintf(out, size, "another user's process");
    processes = opendir("/proc");
    if (!processes)
        return;
    while ((entry = readdir(processes)) != NULL) {
        if (entry->d_name[0] >= '1' && entry->d_name[0] <= '9' && process_holds(entry->d_name, inode)) {
            describe_process(entry->d_name, out, size);
            break;
        }
    }
    (void)closedir(processes);
}
