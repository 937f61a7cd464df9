#pragma once
/*
 * membership_parts.h - what membership.c, founding.c and second_opinion.c are to one another. Nobody else includes it.
 *
 * Threads    "membership", but for what is said to be under the lock.
 */
#include <pthread.h>
#include <stdio.h>

#include "broker/lib/base/mailbox.h"
#include "cluster/membership/membership.h"
#include "cluster/membership/site_rows.h"
#include "cluster/tables/tables.h"

enum { EXPECTED_MAX = 64, DRAINING_MAX = 64 };

/* The first byte of a LINK_MEMBERSHIP message (founding.c). Older builds ignore those that they do not know. */
enum founding_word {
    ASK = 1,
    YES,
    NO,
    STILL,
    RELEASED,
    FOUNDED,
    JOIN,
    WELCOME,
    IS_LED,
    LED,
    WITHOUT_ME,
    REJOIN,
    IS_HEALTHY,
    HEALTHY,
    FOUNDED_SPREAD,
    WELCOME_SPREAD,
};

/* A member that this node has no link to. */
struct unreachable {
    uint64_t site;
    uint64_t since_ms;    /* monotonic */
};

/* Of another node, when it was asked last. */
struct opinion {
    uint64_t site;
    uint64_t reply;    /* membership.replies when it came */
    bool     is_led;
};

struct membership {
    struct membership_config config;
    struct links            *links;
    struct mailbox           mailbox;
    bool                     has_mailbox;
    bool                     has_thread;         /* main's */
    pthread_t                thread;
    atomic_bool              stopping;
    atomic_bool              running;            /* tables may be used */
    struct tables           *tables;
    struct cluster_file      file;               /* main's until the thread starts, and read-only when formed but for peers */
    uint64_t                 found_ms;           /* looked for addresses last */
    uint64_t                 asked_ms;
    uint64_t                 waits_since_ms;
    uint64_t                 told_ms;
    size_t                   told_silent_len; /* of the list of silent addresses in that line */
    atomic_bool              is_removed;         /* membership_is_removed() */
    bool                     told_to_restart;
    atomic_uint              level;              /* any thread, as the next three */
    atomic_bool              sites_changed;      /* the table, or the next */
    atomic_bool              withdraws;
    atomic_bool              has_settled;        /* membership_is_ready(), as the next two */
    atomic_ullong            running_since_ms;
    atomic_ullong            all_led_ms;         /* until then no shard alone was without a leader */
    atomic_bool              has_groups;         /* membership_groups_started() */
    atomic_bool              is_listed;          /* self_check.c, as the next five */
    atomic_bool              has_time;
    bool                     has_sensed_log;
    atomic_bool              is_alone;
    atomic_ullong            avoided, to_give_up; /* struct health_shuns */
    atomic_bool              has_closed_listener;
    bool                     is_replicant;
    bool                     was_member;         /* this process has seen its own row without `leaves` */
    bool                     writes_absence;     /* a write is under way */
    struct unreachable      *unreachable;        /* owned */
    size_t                   unreachable_count;
    uint64_t                 alarms_ms;          /* looked at last */
    char                     refusal[160];       /* why a member refused this node last; "": none has */

    /* founding */
    uint64_t                 id;                 /* of the cluster this node would found */
    uint64_t                 asked[EXPECTED_MAX];    /* who is to be in it, besides us */
    bool                     promised[EXPECTED_MAX];
    bool                     may_spread[EXPECTED_MAX];    /* said with the promise */
    unsigned                 asked_count;
    uint64_t                 member;             /* a node that says it belongs to a cluster; 0: none heard of */
    uint64_t                *bystanders;         /* replicants: a cluster is founded without them; owned */
    unsigned                 bystander_count;
    unsigned                 named;              /* addresses that discovery knew of, when it was asked last */
    uint64_t                 began_ms;           /* looks for others since */
    bool                     in_statefulset;
    unsigned                 ordinal;            /* of its pod there */
    bool                     suspects;           /* it would found a cluster, but there may be one */
    atomic_bool              refuses_bootstrap;  /* it would found one, but may not: the start fails */

    pthread_mutex_t          lock;
    pthread_cond_t           changed;
    bool                     formed;             /* under the lock, as the next; the thread reads them without */
    struct site_row         *sites;
    size_t                   site_count;
    size_t                   site_room;
    struct buffer            known_members;      /* known_members.c */
    struct opinion           opinions[EXPECTED_MAX];
    uint64_t                 replies;            /* how many opinions have come */

    pthread_mutex_t          draining_lock;      /* a leaf */
    char                     draining[DRAINING_MAX][LINK_NAME_MAX + 1];    /* node names; under the lock */
    size_t                   draining_count;
};

/* membership.c: the table as it is now. */
void membership_read_sites(struct membership *m);

/* founding.c */
uint64_t founding_draw_id(void);
/* A few times a second while this node belongs to no cluster. */
void founding_step(struct membership *m);
/* A word of another node, at any time. */
void founding_take(struct membership *m, uint64_t from, struct view message);

/* Once a second while a member starts: asks to be readmitted, in case it was removed meanwhile. */
void founding_ask_readmission(struct membership *m);
/* Makes the site a member, in place of an unreachable one with its name. ST_EXISTS: a connected node has that name; else as
 * membership_put_site(). */
MUST_USE enum status founding_admit(struct membership *m, const struct site_row *row);
/* How many nodes the first start waits for. */
unsigned founding_expects(const struct membership *m);

/* Does it hear a leader? Thread: any. */
void founding_ask_opinion(struct membership *m, uint64_t site);

/* second_opinion.c */
/* Whether this node hears a leader. */
bool opinion_own(const struct membership *m);
void opinion_heard(struct membership *m, uint64_t from, bool is_led);
struct site_list {
    uint64_t sites[EXPECTED_MAX];
    unsigned count;
};
/* Asks the nodes of the list, and removes those that reply. Thread: any that may wait, up to 3 s. */
void opinion_find_silent(struct membership *m, struct site_list *list);

/* absences.c */
/* After the table SITES was read. */
void absences_step(struct membership *m, uint64_t now_ms);

/* self_check.c */
/* Before the links start. */
void self_check_start(struct membership *m);
/* Where clocks disagree, the replayed log decides between them: waits for the tick that does so. Thread: main. */
void self_check_wait_for_time(struct membership *m);
/* After the table SITES was read. */
void self_check_note_sites(struct membership *m);

/* known_members.c */
/* Thread: main, before the thread starts. */
void known_members_load(struct membership *m);
/* After the table SITES was read. */
void known_members_save(struct membership *m);

/* transitions.c */
/* Each tick while the groups run. */
void transitions_note_settled(struct membership *m);
/* Every group has a leader and a connected majority without the site. */
bool transitions_can_lose(struct membership *m, uint64_t site);

/* link_setup.c */
/* Before the store joins or bootstraps a cluster, and at each later start. ST_INVALID: the node relies on files that the settings do
 * not name; ST_IO. Logged. */
MUST_USE enum status link_setup_prepare(const struct conf *conf, const char *folder, bool is_member);
/* False, and logged: the credentials are too weak for a new cluster. */
MUST_USE bool link_setup_allows_bootstrap(const struct conf *conf);
/* Starts the links as the configuration says. ST_INVALID, ST_IO: logged. */
MUST_USE enum status link_setup_start(struct links *links, const struct conf *conf, uint64_t site, uint64_t cluster,
                                      uint32_t incarnation);
uint16_t link_setup_feature(const struct conf *conf);

/* repair.c */
/* Raises or ends the alarm about damaged stores that lie beside the one in use. */
void repair_watch(const char *folder);

/* membership_nodes.c */
/* The table SITES as placement sees it; to be freed. Thread: any. */
struct cluster_site *membership_cluster_sites(struct membership *m, size_t *count);
/* The table SITES was read. */
void membership_see_level(struct membership *m);
/* The same on main, before the thread reads that table: what held before a restart holds for the first client after it. */
void membership_know_level(struct membership *m);
bool membership_drains(struct membership *m, const char *name);

/* membership.c */
/* The file is as m->file says; else the process ends. */
void membership_keep(struct membership *m);
void membership_formed(struct membership *m);
/* Under the lock: or until something has changed. Thread: any that may wait. */
void membership_wait_a_second(struct membership *m);
/* This node's, as it is to be. */
struct site_row membership_own_row(const struct membership *m);
const struct site_row *membership_site(const struct membership *m, uint64_t site);
/* ST_AGAIN at once where the metadata group has no leader, so that the thread stays responsive; else as tables_put_wait(). */
MUST_USE enum status membership_put_site(struct membership *m, const struct site_row *row);
