/* container.c - see container.h. */
#include "broker/lib/base/os/container.h"

#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

/* cgroup v1 reports "no limit" as a number near 2^63. */
#define UNLIMITED_FROM (UINT64_C(1) << 60)

/* The folder of a control group. */
struct cgroup {
    char   path[2 * PATH_MAX];
    size_t mount_len; /* of its beginning, which is the mount point */
    bool   is_v1;
};

/* ---- finding the group ---- */

static bool list_has(const char *list, const char *word)
{
    size_t len = strlen(word);

    for (const char *at = list; (at = strstr(at, word)) != NULL; at += len) {
        if ((at == list || at[-1] == ',') && (at[len] == ',' || at[len] == '\0'))
            return true;
    }
    return false;
}

static FILE *open_in(const char *folder, const char *name)
{
    char path[3 * PATH_MAX];

    return snprintf(path, sizeof(path), "%s/%s", folder, name) < (int)sizeof(path) ? fopen(path, "re") : NULL;
}

/* Lines are "4:cpu,cpuacct:/path" in v1, and "0::/path" in v2. A controller that a v1 hierarchy has is not in v2. */
static bool read_own_path(const char *root, const char *controller, char own[static PATH_MAX], bool *is_v1)
{
    FILE *f = open_in(root, "proc/self/cgroup");
    char  line[PATH_MAX];
    bool  found = false;

    *is_v1 = false;
    while (f && !*is_v1 && fgets(line, sizeof(line), f)) {
        char *rest = line, *controllers;

        (void)strsep(&rest, ":");
        controllers = strsep(&rest, ":");
        if (!rest || (*controllers && !list_has(controllers, controller)))
            continue;
        (void)snprintf(own, PATH_MAX, "%s", strsep(&rest, "\n"));
        *is_v1 = *controllers != '\0';
        found = true;
    }
    if (f)
        (void)fclose(f);
    return found;
}

/* A line of mountinfo: "id parent device root mount-point options ... - type source options". */
static bool take_mount(const char *line, const char *root, const char *controller, const char *own, struct cgroup *g)
{
    const char *tail = strstr(line, " - ");
    char        mounted[1024], point[1024], type[16], options[256];
    size_t      len;

    if (!tail || sscanf(tail, " - %15s %*s %255s", type, options) != 2 ||
        sscanf(line, "%*s %*s %*s %1023s %1023s", mounted, point) != 2)
        return false;
    if (g->is_v1 ? strcmp(type, "cgroup") != 0 || !list_has(options, controller) : strcmp(type, "cgroup2") != 0)
        return false;
    len = strcmp(mounted, "/") == 0 ? 0 : strlen(mounted); /* a container may have only its own group mounted */
    own = strncmp(own, mounted, len) == 0 && strcmp(own, "/") != 0 ? own + len : "";
    g->mount_len = strlen(root) + strlen(point);
    return snprintf(g->path, sizeof(g->path), "%s%s%s", root, point, own) < (int)sizeof(g->path);
}

static bool find_cgroup(const char *root, const char *controller, struct cgroup *g)
{
    char  own[PATH_MAX], line[PATH_MAX];
    FILE *f = read_own_path(root, controller, own, &g->is_v1) ? open_in(root, "proc/self/mountinfo") : NULL;
    bool  found = false;

    while (f && !found && fgets(line, sizeof(line), f))
        found = take_mount(line, root, controller, own, g);
    if (f)
        (void)fclose(f);
    return found;
}

/* False: it is the highest one that is mounted. */
static bool go_to_parent(struct cgroup *g)
{
    char *slash = strrchr(g->path + g->mount_len, '/');

    if (slash)
        *slash = '\0';
    return slash != NULL;
}

/* ---- reading it ---- */

/* The number behind `key` on the first line that begins with it; 0 also for "max", -1 and a missing file. */
static uint64_t read_number(const struct cgroup *g, const char *file, const char *key)
{
    FILE    *f = open_in(g->path, file);
    char     line[128];
    uint64_t value = 0;
    bool     found = false;

    while (f && !found && fgets(line, sizeof(line), f)) {
        found = strncmp(line, key, strlen(key)) == 0;
        value = found ? strtoull(line + strlen(key), NULL, 10) : 0;
    }
    if (f)
        (void)fclose(f);
    return value < UNLIMITED_FROM ? value : 0;
}

/* cpu.max is "quota period". */
static double read_cpu_limit(const struct cgroup *g)
{
    uint64_t quota = read_number(g, g->is_v1 ? "cpu.cfs_quota_us" : "cpu.max", "");
    uint64_t period;
    char     key[32];

    (void)snprintf(key, sizeof(key), "%llu ", (unsigned long long)quota);
    period = g->is_v1 ? read_number(g, "cpu.cfs_period_us", "") : read_number(g, "cpu.max", key);
    return period ? (double)quota / (double)period : 0;
}

static void read_cpu(const char *root, struct container_usage *out)
{
    struct cgroup g, accounting;

    if (!find_cgroup(root, "cpu", &g))
        return;
    /* The machine's root group has no cpu.max in v2, and only it has a release_agent in v1. */
    if (strlen(g.path) == g.mount_len) {
        FILE *f = open_in(g.path, g.is_v1 ? "release_agent" : "cpu.max");

        out->is_isolated = g.is_v1 == !f;
        if (f)
            (void)fclose(f);
    }
    if (!g.is_v1)
        out->cpu_used_us = read_number(&g, "cpu.stat", "usage_usec ");
    else if (find_cgroup(root, "cpuacct", &accounting))
        out->cpu_used_us = read_number(&accounting, "cpuacct.usage", "") / 1000;
    do {
        double limit = read_cpu_limit(&g);

        if (limit > 0 && (out->cpu_limit <= 0 || limit < out->cpu_limit))
            out->cpu_limit = limit;
    } while (go_to_parent(&g));
}

static void read_memory(const char *root, struct container_usage *out)
{
    struct cgroup g;

    if (!find_cgroup(root, "memory", &g))
        return;
    do {
        uint64_t limit = read_number(&g, g.is_v1 ? "memory.limit_in_bytes" : "memory.max", "");
        uint64_t used, cache;

        if (limit == 0 || (out->memory_limit_bytes && limit >= out->memory_limit_bytes))
            continue;
        used = read_number(&g, g.is_v1 ? "memory.usage_in_bytes" : "memory.current", "");
        cache = read_number(&g, "memory.stat", g.is_v1 ? "total_inactive_file " : "inactive_file ");
        out->memory_limit_bytes = limit;
        out->memory_used_bytes = used - min_u64(used, cache);
    } while (go_to_parent(&g));
}

struct container_usage container_read(const char *root)
{
    struct container_usage usage = { .cpu_limit = 0 };

    read_cpu(root, &usage);
    read_memory(root, &usage);
    return usage;
}

/* ---- what follows from it ---- */

unsigned container_cpus(void)
{
    double    limit = container_read("").cpu_limit;
    cpu_set_t allowed;
    long      cpus =
        sched_getaffinity(0, sizeof(allowed), &allowed) == 0 ? CPU_COUNT(&allowed) : sysconf(_SC_NPROCESSORS_ONLN);

    while (limit > 0 && cpus > 1 && (double)(cpus - 1) >= limit)
        cpus--;
    return cpus < 1 ? 1 : (unsigned)cpus;
}

static uint64_t memory_limit(void)
{
    struct container_usage usage = { .cpu_limit = 0 };

    read_memory("", &usage);
    return usage.memory_limit_bytes;
}

uint64_t container_memory_total(void)
{
    uint64_t limit = memory_limit();
    uint64_t machine = (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);

    return limit ? min_u64(limit, machine) : machine;
}

static atomic_size_t shared_max = SIZE_MAX;

void container_limit_shares(uint64_t bytes)
{
    atomic_store(&shared_max, clamp_to_size(bytes));
}

size_t container_memory_share(unsigned parts, uint64_t most)
{
    uint64_t whole = min_u64(container_memory_total(), atomic_load(&shared_max));

    return clamp_to_size(min_u64(whole / parts, most));
}

static uint64_t descriptor_limit(void)
{
    struct rlimit limit = { .rlim_cur = RLIM_INFINITY };

    (void)getrlimit(RLIMIT_NOFILE, &limit);
    return limit.rlim_cur;
}

static unsigned reserved_of(uint64_t limit)
{
    return (unsigned)min_u64(max_u64(limit / 8, 384), min_u64(limit / 8 * 3, 4096));
}

unsigned container_reserved_descriptors(void)
{
    return reserved_of(descriptor_limit());
}

bool container_descriptor_is_reserved(int fd, enum descriptor_user user)
{
    uint64_t limit = descriptor_limit();

    return (uint64_t)fd >= limit - reserved_of(limit) / 4 * (user == FOR_HTTP_CLIENT ? 3 : 4);
}
