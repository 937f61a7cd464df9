/*
 * floor.c - the least that a durable broker does for the rows "p2p": it receives, appends, syncs and sends.
 *
 *   mainspring-floor PORT COPIES       writes its logs into the working directory
 *
 * One thread serves all clients, and syncs once for all that it has read. With three copies, two more threads get each batch over
 * loopback and sync it too. It speaks as much MQTT 3.1.1 as the load generator needs: packets of less than 130 bytes, QoS 1, and
 * one subscriber for each topic. It keeps no sessions, and never reads its log.
 */
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <search.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { CLIENTS_MAX = 65536, EVENTS_MAX = 512, READ_MAX = 2048, LOG_SIZE = 32 << 20, BATCH_MAX = EVENTS_MAX * READ_MAX };
enum { CONNECT = 1, PUBLISH = 3, SUBSCRIBE = 8, PINGREQ = 12 };

struct log {
    int   fd;
    off_t end;
};

struct batch {
    uint32_t size;
    uint8_t  packets[BATCH_MAX];
    int      senders[BATCH_MAX / 8];
    size_t   count;
};

struct follower {
    struct log log;
    int        leader_end, own_end;
};

static int checked(long result, const char *what)
{
    if (result < 0)
        err(1, "%s", what);
    return (int)result;
}

/* Filled with zeros, so that a sync does not also have to store a new length. */
static struct log log_open(int number)
{
    char name[16];

    snprintf(name, sizeof name, "log-%d", number);
    struct log log   = {.fd = checked(open(name, O_WRONLY | O_CREAT, 0600), name)};
    void      *zeros = calloc(1, LOG_SIZE);

    for (size_t done = 0; done < LOG_SIZE; done += 4096)
        checked(write(log.fd, zeros, 4096), name);
    checked(fsync(log.fd), name);
    free(zeros);
    return log;
}

static void log_append(struct log *log, const void *data, size_t size)
{
    if (log->end + (off_t)size > LOG_SIZE)
        log->end = 0;
    log->end += checked(pwrite(log->fd, data, size, log->end), "write");
    checked(fdatasync(log->fd), "sync");
}

static void *follow(void *arg)
{
    struct follower *f     = arg;
    uint8_t         *batch = malloc(BATCH_MAX);
    uint32_t         size;

    while (recv(f->own_end, &size, sizeof size, MSG_WAITALL) == sizeof size) {
        checked(recv(f->own_end, batch, size, MSG_WAITALL), "recv");
        log_append(&f->log, batch, size);
        checked(send(f->own_end, "", 1, 0), "send");
    }
    free(batch);
    return NULL;
}

/* Accepted sockets inherit TCP_NODELAY. */
static int new_socket(void)
{
    int fd = checked(socket(AF_INET, SOCK_STREAM, 0), "socket");

    checked(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)), "setsockopt");
    return fd;
}

static int listen_at(struct sockaddr_in *address)
{
    int fd = new_socket();

    checked(bind(fd, (struct sockaddr *)address, sizeof *address), "bind");
    checked(listen(fd, 4096), "listen");
    checked(getsockname(fd, (struct sockaddr *)address, &(socklen_t){sizeof *address}), "getsockname");
    return fd;
}

static void follower_start(struct follower *f, int number)
{
    struct sockaddr_in address  = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int                listener = listen_at(&address);
    pthread_t          thread;

    f->log        = log_open(number);
    f->leader_end = new_socket();
    checked(connect(f->leader_end, (struct sockaddr *)&address, sizeof address), "connect");
    f->own_end = checked(accept(listener, NULL, NULL), "accept");
    close(listener);
    checked(-pthread_create(&thread, NULL, follow, f), "pthread_create");
}

static void reply(int fd, const uint8_t *packet, size_t size)
{
    (void)send(fd, packet, size, MSG_NOSIGNAL);
}

/* `text` begins with its length in two bytes. */
static char *topic_of(const uint8_t *text)
{
    return strndup((const char *)text + 2, text[1]);
}

static void serve(int fd, struct batch *batch)
{
    uint8_t input[READ_MAX];
    ssize_t size = read(fd, input, sizeof input);

    if (size <= 0) {
        close(fd);
        return;
    }
    for (const uint8_t *p = input; p < input + size; p += 2 + p[1]) {
        if (p + 2 > input + size || p[1] > 127 || p + 2 + p[1] > input + size)
            errx(1, "a packet is too long, or came in parts");
        switch (p[0] >> 4) {
        case CONNECT: reply(fd, (uint8_t[]){0x20, 2, 0, 0}, 4); break;
        case PINGREQ: reply(fd, (uint8_t[]){0xD0, 0}, 2); break;
        case SUBSCRIBE:
            /* NOLINTNEXTLINE(performance-no-int-to-ptr) */
            hsearch((ENTRY){topic_of(p + 4), (void *)(intptr_t)fd}, ENTER);
            reply(fd, (uint8_t[]){0x90, 3, p[2], p[3], 1}, 5);
            break;
        case PUBLISH:
            memcpy(batch->packets + batch->size, p, 2u + p[1]);
            batch->size += 2u + p[1];
            batch->senders[batch->count++] = fd;
            break;
        default: break;
        }
    }
}

/* The subscriber gets the publisher's own packet identifier. */
static void deliver(struct batch *batch)
{
    const uint8_t *p = batch->packets;

    for (size_t i = 0; i < batch->count; i++, p += 2 + p[1]) {
        char          *topic      = topic_of(p + 2);
        const ENTRY   *subscriber = hsearch((ENTRY){topic, NULL}, FIND);
        const uint8_t *id         = p + 4 + p[3];

        if (subscriber)
            reply((int)(intptr_t)subscriber->data, p, 2u + p[1]);
        reply(batch->senders[i], (uint8_t[]){0x40, 2, id[0], id[1]}, 4);
        free(topic);
    }
    batch->size  = 0;
    batch->count = 0;
}

static void watch(int poller, int fd)
{
    checked(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){.events = EPOLLIN, .data.fd = fd}), "epoll_ctl");
}

int main(int argc, char **argv)
{
    static struct batch    batch;
    static struct follower followers[2];

    if (argc != 3)
        errx(2, "usage: mainspring-floor PORT 1|3");
    int        follower_count = strcmp(argv[2], "3") == 0 ? 2 : 0;
    struct log log            = log_open(0);

    for (int i = 0; i < follower_count; i++)
        follower_start(&followers[i], i + 1);
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_port = htons((uint16_t)strtoul(argv[1], NULL, 10)),
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    int listener = listen_at(&address), poller = checked(epoll_create1(0), "epoll_create1");

    hcreate(CLIENTS_MAX);
    watch(poller, listener);
    for (;;) {
        struct epoll_event events[EVENTS_MAX];
        int                ready = epoll_wait(poller, events, EVENTS_MAX, -1);

        for (int i = 0; i < ready; i++)
            if (events[i].data.fd == listener)
                watch(poller, checked(accept(listener, NULL, NULL), "accept"));
            else
                serve(events[i].data.fd, &batch);
        if (!batch.count)
            continue;
        for (int i = 0; i < follower_count; i++)
            checked(send(followers[i].leader_end, &batch, sizeof batch.size + batch.size, 0), "send");
        log_append(&log, batch.packets, batch.size);
        for (int i = 0; i < follower_count; i++)
            checked(recv(followers[i].leader_end, &(char){0}, 1, 0), "recv");
        deliver(&batch);
    }
}
