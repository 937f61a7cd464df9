/* command_vm.c - `vm`: what the process has of the machine, under the names of EMQX's virtual machine. */
#include <dirent.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/sysinfo.h>

#include "broker/ctl/command.h"
#include "broker/lib/base/mem.h"

static double entries_of(const char *folder)
{
    DIR   *d = opendir(folder);
    double n = 0;

    while (d && readdir(d))
        n++;
    if (d)
        (void)closedir(d);
    return n > 2 ? n - 2 : 0;    /* . and .. */
}

void ctl_vm(const struct ctl_request *r, struct ctl_reply *reply)
{
    const char    *wanted = r->arg_count > 0 ? r->args[0] : "all";
    double         load[3] = { 0 }, files = entries_of("/proc/self/fd");
    struct rlimit  limit = { 0 };
    struct sysinfo info = { 0 };
    json_t        *shown = json_object();

    (void)getloadavg(load, 3);
    (void)getrlimit(RLIMIT_NOFILE, &limit);
    (void)sysinfo(&info);
    const struct {
        const char *group, *name;
        double      value;
    } rows[] = {
        { "load", "cpu/load1", load[0] },
        { "load", "cpu/load5", load[1] },
        { "load", "cpu/load15", load[2] },
        { "memory", "memory/total", (double)mem_in_use() },
        { "memory", "memory/machine", (double)info.totalram * info.mem_unit },
        { "process", "process/count", entries_of("/proc/self/task") },
        { "io", "io/max_fds", (double)limit.rlim_cur },
        { "io", "io/active_fds", files },
        { "ports", "ports/count", files },
        { "ports", "ports/limit", (double)limit.rlim_cur },
    };

    for (size_t i = 0; i < ARRAY_LEN(rows); i++) {
        if (strcmp(wanted, "all") == 0 || strcmp(wanted, rows[i].group) == 0)
            (void)json_object_set_new(shown, rows[i].name, json_real(rows[i].value));
        if (!r->json && json_object_get(shown, rows[i].name))
            buffer_printf(&reply->text, "%-24s: %.15g\n", rows[i].name, rows[i].value);
    }
    if (json_object_size(shown) == 0)
        ctl_fail(reply, "Usage: vm [all|load|memory|process|io|ports]");
    else if (r->json)
        ctl_print_json(reply, json_incref(shown));
    json_decref(shown);
}
