#pragma once
/*
 * log_interest.h - which topic filters the log keeps messages for: the question
 * every publish asks on its way, before it is acknowledged (router_log_wish).
 *
 * One for each filter row of a topic shard, as a member of the topic index's
 * GLOBAL slot, so that the match a publish makes anyhow answers it. It stands
 * for the sessions that read the filter whether they are in memory or not.
 *
 *   readers   subscriptions of durable sessions, wherever their clients are
 *   here      of these, whose client is connected
 *
 * The rest is away: for them a message of QoS 0 waits, too, if it may.
 *
 * Most filters have one reader, and that is away: nothing in them differs, so
 * they have one log_interest in common until their client comes.
 *
 * Ownership  the topic index has it; memory goes by qsbr.
 * Threads    new, find, change, read, gone, free, settle: the state thread. The rest: readers of the topic index.
 */
#include "broker/core/routing/topic_index.h"

struct log_interest;

/* Every publish that starts matching after the return knows it. `wants` is enum filter_wants (storage/shard/command.h).
 * `group`: 0, or shared_group.log_name of a shared group, which memory serves at QoS 0: nobody counts who is away. */
struct log_interest *log_interest_new(struct topic_index *index, uint16_t shard, uint8_t wants, uint64_t group,
                                      struct view filter);
/* The same for the index of a stream or queue, which is a GLOBAL_COLLECTION: like a group's, but it wants every QoS. */
struct log_interest *log_interest_new_collection(struct topic_index *index, uint16_t shard, uint64_t name,
                                                 struct view filter);
/* NULL: there is none. Good until the filter settles. */
struct log_interest *log_interest_find(struct topic_index *index, uint16_t shard, uint64_t group, struct view filter);
void log_interest_change(struct log_interest *x, uint8_t wants);
void log_interest_read(struct log_interest *x, int by);
uint32_t log_interest_readers(const struct log_interest *x);
/* The same without finding it. */
uint32_t log_interest_readers_of(struct topic_index *index, uint16_t shard, uint64_t group, struct view filter);
/* 0: it is not a group's. */
uint64_t log_interest_group_name(const struct log_interest *x);
/* The client of a subscription went. */
void log_interest_gone(struct log_interest *x);
void log_interest_free(struct topic_index *index, struct log_interest *x);
/* From time to time: where the clients of a filter have gone, it takes less room in the index. `wide`: it may have a
 * log_interest of another shard, too. */
void log_interest_settle(struct topic_index *index, struct view filter, bool wide);
/* The same for one whose address is known for longer: it stays where it is. */
void log_interest_shrink(struct topic_index *index, const struct log_interest *x);

/* The client of a subscription came; its filter is in the log. */
void log_interest_here(struct topic_index *index, uint16_t shard, struct view filter);

/* member.spare[0] of members of the GLOBAL slot: who they are. */
enum global_member { GLOBAL_SHARED_GROUP, GLOBAL_LOG_INTEREST, GLOBAL_GROUP_INTEREST, GLOBAL_REMOTE_GROUP, GLOBAL_COLLECTION };

/* Is it a GLOBAL_GROUP_INTEREST, of the group of that name in that shard? */
bool log_interest_is_group(const struct topic_member *m, uint64_t name, uint16_t shard);
/* Is the group among those that the log says it has a message for (struct pub_item)? */
bool log_interest_names(struct view groups, uint64_t name);
/* Is that group in the log, in some shard? */
bool log_interest_has_group(struct topic_index *index, struct view filter, uint64_t name);
/* Of the two in the middle: does somebody want QoS 1 and 2? Of the first of them: how many subscriptions are away? */
bool log_interest_acknowledges(const struct topic_member *m);
uint32_t log_interest_away(const struct topic_member *m);
/* Of any member of the GLOBAL slot: it is a filter whose readers have all unsubscribed, and so no receiver. */
bool log_interest_is_left(const struct topic_member *m);
