#pragma once
/*
 * container.h - the CPUs and the memory that this process may use: its affinity mask and its control groups, v1 or v2.
 *
 * A limit may be set on any ancestor of the process's control group; the lowest one counts. The files are read at every
 * call, so that a container that is resized is noticed: these calls do not belong on the data path.
 *
 * Threads    any.
 */
#include "broker/lib/base/base.h"

struct container_usage {
    double   cpu_limit;          /* in CPUs; 0: none */
    uint64_t cpu_used_us;        /* by the process's own group */
    bool     is_isolated;        /* that group is the root of what the process can see, and not the machine's */
    uint64_t memory_limit_bytes; /* 0: none */
    uint64_t memory_used_bytes;  /* by the group that has the limit, without file cache that can be dropped */
};

/* `root` is "" but in tests: the folder that has proc/ and sys/. */
struct container_usage container_read(const char *root);

/* The smaller of the affinity mask and the CPU limit, rounded up; at least 1. */
unsigned container_cpus(void);
/* The memory limit, or else the memory of the machine. */
uint64_t container_memory_total(void);
/* For sizing a buffer: one of `parts` equal parts of container_memory_total(), but at most `most`. */
size_t container_memory_share(unsigned parts, uint64_t most);
/* From now on container_memory_share() divides at most so many bytes. Buffers that exist keep their size. */
void container_limit_shares(uint64_t bytes);

/* The file descriptors that no MQTT client gets: an eighth of RLIMIT_NOFILE, from 384 to 4,096, but at most three eighths. A quarter
 * each is for the tables of the two databases, for the node's other files, and for the connections of operators. */
unsigned container_reserved_descriptors(void);

enum descriptor_user : uint8_t { FOR_MQTT_CLIENT, FOR_HTTP_CLIENT };
/* Descriptors are given out from the lowest, so the highest are the reserved ones. The caller closes such a connection. */
bool container_descriptor_is_reserved(int fd, enum descriptor_user user);
