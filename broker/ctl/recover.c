/*
 * recover.c - `cluster recover`: said on the machine of the node, which may be waiting for nodes that will never come.
 *
 * A file in its store says so (cluster/membership/orders.h); a node that runs sees it within a second, and restarts. While the others are
 * there that would make two clusters of one, so the node is asked first.
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "broker/ctl/command.h"

static const char warning[] =
    "This node goes on alone, as a new cluster, with what it has. Do it on the node that has most, and only when so "
    "many\n"
    "others are lost for good that the rest is no majority.\n"
    "  Lost is what only the others had: messages, sessions and settings that were acknowledged and had not come "
    "here.\n"
    "  A node that is merely cut off hears no more than this one: look whether the others run. If they do, there will "
    "be\n"
    "two clusters, and neither keeps what the other promises.\n"
    "  The other nodes are refused from now on. To come back, each needs an empty data folder.\n";
static const char usage[] = "cluster recover [--yes --lose-what-others-have] [--although-others-answer]";

/* False: it belongs to no cluster. */
static bool is_member(const char *data_dir)
{
    char  path[4096], line[256];
    FILE *f;
    bool  member = false;

    (void)snprintf(path, sizeof(path), "%s/store/cluster", data_dir);
    f = fopen(path, "re");
    while (f && fgets(line, sizeof(line), f))
        member |= strcmp(line, "state=member\n") == 0;
    if (f)
        (void)fclose(f);
    return member;
}

struct options {
    bool sure;
    bool loses;       /* what only the others have */
    bool although;    /* others answer */
};

/* One word is soon said, and nobody can know from here that a silent node is lost. */
static bool confirmed(const struct options *o)
{
    char answer[16] = "";

    if (o->sure && o->loses)
        return true;
    if (!isatty(STDIN_FILENO)) {
        (void)printf("Nothing was done: say --yes --lose-what-others-have.\n");
        return false;
    }
    (void)printf("Type lose to do it, and lose what only the others have: ");
    (void)fflush(stdout);
    if (fgets(answer, sizeof(answer), stdin) && strcmp(answer, "lose\n") == 0)
        return true;
    (void)printf("Nothing was done.\n");
    return false;
}

static bool read_options(int count, char *const *words, struct options *out)
{
    *out = (struct options){ 0 };
    for (int i = 0; i < count; i++) {
        if (strcmp(words[i], "--yes") == 0)
            out->sure = true;
        else if (strcmp(words[i], "--lose-what-others-have") == 0)
            out->loses = true;
        else if (strcmp(words[i], "--although-others-answer") == 0)
            out->although = true;
        else
            return false;
    }
    return true;
}

/* A node that does not run, or waits for the others at its start, has no socket. */
static bool may_recover(const char *data_dir, ctl_majority_fn *majority, struct buffer *known)
{
    static char *const question[] = { "cluster", "recover" };
    int                fd = ctl_socket_connect(data_dir);
    bool               lost;

    if (fd >= 0)
        return ctl_ask(fd, ARRAY_LEN(question), question, known) == 0;
    lost = !majority(data_dir, known);
    buffer_printf(known, "\n");
    return lost;
}

static bool others_are_lost(const char *data_dir, ctl_majority_fn *majority)
{
    struct buffer known;
    bool          lost;

    buffer_init(&known);
    lost = may_recover(data_dir, majority, &known);
    if (lost)
        (void)printf("What is known: %.*s", VIEW_ARG(buffer_view(&known)));
    else
        (void)printf("Error: nothing was done, since this would make two clusters of one: %.*s"
                     "The others must be lost for good before one goes on alone. --although-others-answer does it all "
                     "the same.\n",
                     VIEW_ARG(buffer_view(&known)));
    buffer_fini(&known);
    return lost;
}

static int order(const char *data_dir)
{
    char path[4096];
    int  fd;

    (void)snprintf(path, sizeof(path), "%s/store/recover", data_dir);
    fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || fsync(fd) != 0) {
        (void)printf("Error: %s: %s\n", path, strerror(errno));
        return 1;
    }
    (void)close(fd);
    (void)printf("The node restarts and recovers now; if it does not run, when it is started.\n");
    return 0;
}

int ctl_recover(const char *data_dir, ctl_majority_fn *majority, int count, char *const *options)
{
    struct options o;

    if (!read_options(count, options, &o)) {
        (void)printf("Error: %s\n", usage);
        return 1;
    }
    if (!is_member(data_dir)) {
        (void)printf("Error: the node of %s belongs to no cluster.\n", data_dir);
        return 1;
    }
    if (!o.although && !others_are_lost(data_dir, majority))
        return 1;
    (void)fputs(warning, stdout);
    return confirmed(&o) ? order(data_dir) : 1;
}

/* The node's side only says whether it may be done: the order is given on its machine, not over HTTP. */
void ctl_cluster_recover(const struct ctl_request *r, struct ctl_reply *reply)
{
    if (r->node->hears_majority(r->node->broker, &reply->text))
        reply->exit_code = 1;
    else
        buffer_printf(&reply->text, "; it is done on the machine of the node, by `mainspring ctl cluster recover`");
    buffer_printf(&reply->text, "\n");
}
