#pragma once
/*
 * stored.h - a message of the index in memory: a struct message to deliver, and what its stored form has besides.
 *
 * One for each message, whatever the number of filters that want it.
 *
 * Ownership  counted; stored_new() returns one reference, each tail entry owns one.
 * Threads    counting: the state thread. Reading: also the checkpoint thread, for frozen ones.
 */
#include "broker/lib/mqtt/message.h"
#include "storage/shard/command.h"

struct stored {
    struct message *message;      /* publisher: the stored form's, a hash */
    uint64_t        seq;          /* raft index of the entry << 16 | number in the entry */
    uint64_t        deadline_ms;  /* UTC; 0: none */
    uint64_t        time_ms;      /* UTC, of its arrival */
    uint32_t        refs;
    uint32_t        size;         /* of its stored form, without what lies in a blob */
    uint8_t         flags;        /* enum stored_flags */
    bool            listed;       /* the checkpoint thread's: shared_bodies.h */
};

/* Copies the bytes. The message's expiry counts down from the wall clock of this node, which nothing else reads. */
struct stored *stored_new(const struct stored_message *m, uint64_t seq);
struct stored *stored_ref(struct stored *s);
/* Returns the memory that went with the last reference, else 0. */
size_t stored_unref(struct stored *s);
size_t stored_memory(const struct stored *s);

/* The stored form; views into s. */
struct stored_message stored_form(const struct stored *s);
/* What a filter's index is charged for it: blobs count. */
uint64_t stored_weight(const struct stored *s);
/* A struct message with one reference, without the rest. */
struct message *stored_message_new(const struct stored_message *m);
