/* doctor.c - see doctor.h. The machine: limits, ports, disk, clock. */
#include "broker/admin/doctor/doctor.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/statvfs.h>
#include <sys/timex.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "broker/lib/base/clock.h"
#include "broker/lib/base/os/device_writes.h"
#include "broker/lib/base/os/state_memory.h"
#include "storage/db/reserve_size.h"

#define TMPFS_MAGIC 0x01021994

enum {
    OWN_FILES = 1000,          /* the node's own: store, log, sockets between threads */
    MANY_CLIENTS = 100000,     /* what is asked of the kernel when no listener has a limit */
    SYNCS = 50,
    SYNCS_MS = 2000,           /* a slow disk is known by then */
    SLOW_SYNC_US = 10000,
    FLASH_CYCLES = 3000,       /* of common eMMC and SD cards */
    FLASH_YEARS_MIN = 5,
    WEAR_KNOWN_MS = 600000,    /* the writes of a start distort a shorter period */
};

/* ---- findings ---- */

void doctor_say(json_t *findings, enum health h, const char *check, const char *advice, const char *found, ...)
{
    static const char *const words[] = { "ok", "warning", "error" };
    va_list                  args;
    char                    *line = NULL;

    va_start(args, found);
    if (vasprintf(&line, found, args) < 0)
        abort();
    va_end(args);
    (void)json_array_append_new(findings, json_pack("{s:s, s:s, s:s, s:s}", "check", check, "status", words[h], "found",
                                                    line, "advice", h == HEALTH_OK ? "" : advice));
    free(line);
}

/* ---- how many clients ---- */

/* Of all listeners that say how many they take; 0: none does. */
static uint64_t expected_clients(const struct conf *conf)
{
    uint64_t n = 0;

    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];

        n += l->enable && l->max_connections != CONF_INFINITY_U32 ? l->max_connections : 0;
    }
    return n;
}

/* With those that container_reserved_descriptors() keeps from them. */
static uint64_t descriptors_for(uint64_t clients)
{
    return clients + max_u64(OWN_FILES, min_u64(clients / 7 + 1, 4096));
}

static void check_descriptors(json_t *findings, const struct conf *conf)
{
    struct rlimit limit = { 0 };
    uint64_t      clients = expected_clients(conf);
    char          advice[160];

    (void)getrlimit(RLIMIT_NOFILE, &limit);
    (void)snprintf(advice, sizeof(advice), "LimitNOFILE=%llu in the service's unit, or `ulimit -Hn` before the start",
                   (unsigned long long)(clients ? descriptors_for(clients) : 1048576));
    if (conf->node.private_fd_tables)
        doctor_say(findings, HEALTH_OK, "descriptors", "", "%llu for each worker", (unsigned long long)limit.rlim_max);
    else if (clients && limit.rlim_max < descriptors_for(clients))
        doctor_say(findings, HEALTH_ERROR, "descriptors", advice, "%llu, and listeners may take %llu clients",
                   (unsigned long long)limit.rlim_max, (unsigned long long)clients);
    else if (!clients && limit.rlim_max < 65536)
        doctor_say(findings, HEALTH_WARNING, "descriptors", advice, "%llu: no more clients than that can connect",
                   (unsigned long long)limit.rlim_max);
    else
        doctor_say(findings, HEALTH_OK, "descriptors", "", "%llu", (unsigned long long)limit.rlim_max);
}

/* ---- the kernel ---- */

/* The n-th number of /proc/sys/<name>; 0: there is none. */
static uint64_t kernel_value(const char *name, unsigned n)
{
    char               path[128];
    unsigned long long v[3] = { 0 };
    FILE              *f;

    (void)snprintf(path, sizeof(path), "/proc/sys/%s", name);
    f = fopen(path, "re");
    if (!f)
        return 0;
    if (fscanf(f, "%llu %llu %llu", &v[0], &v[1], &v[2]) < 1)
        v[0] = 0;
    (void)fclose(f);
    return v[n];
}

static void check_at_least(json_t *findings, const char *name, unsigned n, uint64_t wanted, const char *why)
{
    uint64_t is = kernel_value(name, n);
    char     key[64];
    char     advice[192];

    (void)snprintf(key, sizeof(key), "%s", name);
    for (char *p = key; *p; p++)
        *p = *p == '/' ? '.' : *p;
    if (is == 0)
        return;    /* not in this container, or no such module */
    (void)snprintf(advice, sizeof(advice), "sysctl -w %s=%llu, and in /etc/sysctl.d", key, (unsigned long long)wanted);
    if (n > 0)
        (void)snprintf(advice, sizeof(advice), "raise the last number of sysctl %s to %llu", key,
                       (unsigned long long)wanted);
    if (is < wanted)
        doctor_say(findings, HEALTH_WARNING, "kernel", advice, "%s is %llu: %s", key, (unsigned long long)is, why);
    else
        doctor_say(findings, HEALTH_OK, "kernel", "", "%s is %llu", key, (unsigned long long)is);
}

static void check_kernel(json_t *findings, const struct conf *conf)
{
    uint64_t clients = expected_clients(conf);
    uint64_t backlog = 0;

    for (size_t i = 0; i < conf->listeners_count; i++)
        backlog = max_u64(backlog, conf->listeners[i].tcp_options.backlog);
    clients = clients ? clients : MANY_CLIENTS;
    check_at_least(findings, "net/core/somaxconn", 0, backlog, "it cuts off tcp_options.backlog");
    check_at_least(findings, "net/ipv4/tcp_max_syn_backlog", 0, min_u64(backlog, 1024),
                   "many clients that come at once are dropped");
    check_at_least(findings, "fs/nr_open", 0, descriptors_for(clients),
                   "the descriptor limit cannot be raised above it");
    check_at_least(findings, "fs/file-max", 0, descriptors_for(clients), "it bounds the descriptors of the machine");
    check_at_least(findings, "net/ipv4/tcp_mem", 2, clients / 4,
                   "pages of memory for all sockets: a kilobyte a client");
    check_at_least(findings, "net/netfilter/nf_conntrack_max", 0, clients + clients / 4,
                   "the firewall drops connections above it");
}

/* ---- ports ---- */

static void check_running(json_t *findings, const json_t *listeners)
{
    size_t  i;
    json_t *row;

    json_array_foreach(listeners, i, row) {
        const char *id = json_string_value(json_object_get(row, "id"));
        const char *address = json_string_value(json_object_get(row, "listen_on"));

        if (json_is_true(json_object_get(row, "running")))
            doctor_say(findings, HEALTH_OK, "ports", "", "%s listens on %s", id, address);
        else if (json_is_true(json_object_get(row, "enable")))
            doctor_say(findings, HEALTH_WARNING, "ports",
                       "give a TLS listener its certificate; the log of the start names any other cause",
                       "%s is enabled and does not listen on %s", id, address);
    }
}

static int try_to_bind(const struct conf_addr *a)
{
    struct addrinfo  hints = { .ai_family = AF_UNSPEC, .ai_socktype = SOCK_STREAM, .ai_flags = AI_PASSIVE | AI_NUMERICHOST };
    struct addrinfo *to = NULL;
    char             port[8];
    int              fd;
    int              error = 0;

    (void)snprintf(port, sizeof(port), "%u", a->port);
    if (getaddrinfo(a->host[0] ? a->host : NULL, port, &hints, &to) != 0)
        return EINVAL;
    fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){ 1 }, sizeof(int)) != 0 ||
        bind(fd, to->ai_addr, to->ai_addrlen) != 0 || listen(fd, 1) != 0)
        error = errno;
    if (fd >= 0)
        (void)close(fd);
    freeaddrinfo(to);
    return error;
}

static void check_free_ports(json_t *findings, const struct conf *conf)
{
    for (size_t i = 0; i < conf->listeners_count; i++) {
        const struct conf_listener *l = &conf->listeners[i];
        int                         error = l->enable && l->bind.port ? try_to_bind(&l->bind) : 0;

        if (error)
            doctor_say(findings, HEALTH_ERROR, "ports",
                       error == EACCES ? "AmbientCapabilities=CAP_NET_BIND_SERVICE in the unit, or a port above 1023"
                                       : "`ss -ltnp` says who has it; or change listeners.*.bind",
                       "%s:%s cannot listen on port %u: %s", conf_listener_type_name(l->type), l->name, l->bind.port,
                       strerror(error));
        else if (l->enable)
            doctor_say(findings, HEALTH_OK, "ports", "", "%s:%s can have port %u", conf_listener_type_name(l->type),
                       l->name, l->bind.port);
    }
}

/* ---- the disk ---- */

static void check_space(json_t *findings, const struct conf *conf)
{
    struct statvfs fs;
    struct statfs  kind;
    double         total;
    double         left;
    double         reserve;

    if (statvfs(conf->data_dir, &fs) != 0 || statfs(conf->data_dir, &kind) != 0) {
        doctor_say(findings, HEALTH_ERROR, "disk", "make it, and give it to the node's user", "%s: %s", conf->data_dir,
                   strerror(errno));
        return;
    }
    total = (double)fs.f_blocks * (double)fs.f_frsize;
    left = (double)fs.f_bavail * (double)fs.f_frsize;
    reserve = (double)reserve_size(conf->durable.disk_reserve, conf->durable.disk_reserve_percent, (uint64_t)total);
    if (kind.f_type == TMPFS_MAGIC && conf_keeps_sessions(conf))
        doctor_say(findings, HEALTH_WARNING, "disk", "put node.data_dir on a disk",
                   "%s is memory: sessions end with the machine", conf->data_dir);
    if (left < reserve)
        doctor_say(findings, HEALTH_ERROR, "disk", "free some space, or lower durable.disk_reserve",
                   "%.1f GB free, below durable.disk_reserve (%.1f GB): durable messages are refused", left / 1e9,
                   reserve / 1e9);
    else if (left < 2 * reserve)
        doctor_say(findings, HEALTH_WARNING, "disk",
                   "free some space: at durable.disk_reserve durable messages are refused",
                   "%.1f GB free, %.1f GB of it are reserve", left / 1e9, reserve / 1e9);
    else
        doctor_say(findings, HEALTH_OK, "disk", "", "%.1f GB free", left / 1e9);
}

static int by_size(const void *a, const void *b)
{
    const uint64_t *x = a;
    const uint64_t *y = b;

    return *x < *y ? -1 : *x > *y;
}

static void check_sync(json_t *findings, const struct conf *conf)
{
    static const char name[] = "doctor.tmp";
    char              block[4096] = { 0 };
    uint64_t          took_us[SYNCS];
    uint64_t          until_ms = clock_monotonic_ms() + SYNCS_MS;
    unsigned          n = 0;
    int               folder = open(conf->data_dir, O_PATH | O_DIRECTORY | O_CLOEXEC);
    int               fd = folder < 0 ? -1 : openat(folder, name, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);

    while (fd >= 0 && n < SYNCS && clock_monotonic_ms() < until_ms) {
        uint64_t begun_ns = clock_monotonic_ns();

        if (pwrite(fd, block, sizeof(block), (off_t)(n * sizeof(block))) != sizeof(block) || fdatasync(fd) != 0)
            break;
        took_us[n++] = (clock_monotonic_ns() - begun_ns) / 1000;
    }
    if (n == 0) {
        doctor_say(findings, HEALTH_ERROR, "disk", "the node's user must be able to write there", "%s: %s",
                   conf->data_dir, strerror(errno));
    } else {
        qsort(took_us, n, sizeof(took_us[0]), by_size);
        doctor_say(findings, took_us[n / 2] > SLOW_SYNC_US ? HEALTH_WARNING : HEALTH_OK, "disk",
                   "a PUBACK to a durable session waits for it: use an SSD, or durable.durability = relaxed",
                   "4 KiB are written and synced in %.2f ms (median), %.2f ms at worst", (double)took_us[n / 2] / 1000,
                   (double)took_us[n - 1] / 1000);
    }
    if (fd >= 0) {
        (void)close(fd);
        (void)unlinkat(folder, name, 0);
    }
    if (folder >= 0)
        (void)close(folder);
}

static const char *advice_against_wear(const struct conf *conf)
{
    if (conf->durable.sync_budget > 0 && conf->durable.sync_budget <= 10)
        return "publish readings at QoS 0, end forgotten sessions (ctl data backlogs), or use larger flash memory";
    return "set durable.sync_budget = 10, with which acknowledgements and persistent subscribers wait up to 100 ms; or "
           "publish readings at QoS 0, give local subscribers clean sessions, or use larger flash memory";
}

/* Only gateways are warned, because the disks of servers last far longer. */
static void check_wear(json_t *findings, const struct conf *conf)
{
    struct device_writes written;
    double               per_day, years;
    bool                 wears_out;

    if (!device_writes_get(conf->data_dir, &written) || written.period_ms == 0)
        return;
    per_day = (double)written.bytes / (double)written.period_ms * 86400e3;
    years = (double)written.size_bytes * FLASH_CYCLES / (per_day * 365 + 1);
    wears_out = years < FLASH_YEARS_MIN && written.period_ms >= WEAR_KNOWN_MS &&
                (conf->durable.small_footprint || conf->federation.links_count > 0);
    doctor_say(
        findings, wears_out ? HEALTH_WARNING : HEALTH_OK, "disk", advice_against_wear(conf),
        "%.2f GB a day are written to its device by all programs, measured over %.1f minutes; %.1f GB of flash last "
        "%s%.1f years at %d write cycles",
        per_day / 1e9, (double)written.period_ms / 60e3, (double)written.size_bytes / 1e9, years > 100 ? "over " : "",
        years > 100 ? 100 : years, FLASH_CYCLES);
}

static void check_disk(json_t *findings, const struct conf *conf)
{
    if (access(conf->data_dir, F_OK) != 0 && errno == ENOENT) {
        doctor_say(findings, HEALTH_WARNING, "disk",
                   "the node creates it at its first start; create it now to have the disk checked",
                   "%s does not exist", conf->data_dir);
        return;
    }
    check_space(findings, conf);
    check_wear(findings, conf);
    check_sync(findings, conf);
}

/* ---- the clock ---- */

static void check_clock(json_t *findings)
{
    struct timex t = { .modes = 0 };
    int          state = adjtimex(&t);
    double       error_ms = (double)t.maxerror / 1000;

    if (clock_unix_ms() < 1700000000000u)
        doctor_say(findings, HEALTH_ERROR, "clock", "set it: certificates and expiries are judged by it",
                   "the clock stands before the program was written");
    else if (state < 0 || (t.status & STA_UNSYNC))
        doctor_say(findings, HEALTH_WARNING, "clock", "`timedatectl set-ntp true`, or install chrony",
                   "nothing keeps the clock in time");
    else
        doctor_say(findings, HEALTH_OK, "clock", "", "kept in time, to %.0f ms", error_ms);
}

/* The placement is fixed at the first start, so a fleet must learn of this while it is small. */
static void check_filters(json_t *findings)
{
    size_t count = state_memory_costly_filters();

    if (count > 0)
        doctor_say(findings, HEALTH_WARNING, "filters",
                   STATE_COSTLY_FILTERS_ADVICE "; see docs/deploy/clustering.md#topics-and-shards",
                   "%zu durable filters such as dev/ID/# are stored in every shard; all durable filters take %zu MiB",
                   count, state_memory_bytes(STATE_DURABLE_FILTERS) / MIB);
}

json_t *doctor_examine(const struct doctor_patient *p)
{
    json_t *findings = json_array();

    check_descriptors(findings, p->conf);
    check_kernel(findings, p->conf);
    if (p->listeners)
        check_running(findings, p->listeners);
    else
        check_free_ports(findings, p->conf);
    check_disk(findings, p->conf);
    check_clock(findings);
    check_filters(findings);
    doctor_certificates(findings, p->conf);
    (void)json_array_extend(findings, p->settings);
    return findings;
}
