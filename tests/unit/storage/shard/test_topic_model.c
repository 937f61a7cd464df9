/*
 * test_topic_model.c - random commands to a shard that crashes, writes and is copied at random, against lists.
 *
 * `b` is the shard that lives dangerously, `calm` one that never writes. The
 * three must agree in every answer and every read, the two in their hash.
 */
#include "storage/shard/invariants.h"
#include "tests/unit/storage/shard/topic_fixture.h"
#include "tests/unit/storage/shard/topic_model.h"

struct run {
    struct bench *b;
    struct bench *calm;
    struct model *model;
    uint64_t      numbers[4];    /* the next of each producer */
    unsigned      payloads;
};

static const struct producer producers[4] = { { 1, 1, 0 }, { 1, 1, 1 }, { 2, 7, 0 }, { 3, 1, PRODUCER_LINK } };

/* ---- both at once ---- */

/* The command in b->command, to both; their answers are the same. Returns its place, as fids and tokens say it. */
static uint64_t apply_both(struct run *r)
{
    struct bench *b = r->b;

    buffer_append_view(&r->calm->command, buffer_view(&b->command));
    r->calm->time_ms = b->time_ms;
    model_time(r->model, b->time_ms);
    bench_apply(b);
    bench_apply(r->calm);
    assert_int_equal(b->answer.status, r->calm->answer.status);
    assert_int_equal(b->answer.value, r->calm->answer.value);
    assert_true(view_eq(buffer_view(&b->more), buffer_view(&r->calm->more)));
    return b->index << 16;
}

static uint64_t next_place(const struct run *r)
{
    return (r->b->index + 1) << 16;
}

/* ---- commands ---- */

/* Any filter there ever was; NULL: none yet. */
static struct m_filter *any_filter(struct run *r)
{
    return r->model->filter_count ? &r->model->filters[rnd(r->model->filter_count)] : NULL;
}

static void do_iadd(struct run *r)
{
    struct iadd      a = { .client_shard = (uint16_t)rnd(M_WANTS), .max_len = rnd(3) ? 0 : 1 + rnd(20) };
    char             text[MODEL_TOPIC_SIZE + 16] = "";
    struct m_filter *f;
    struct cursor    more;

    a.kind = rnd(5) == 0;
    if (a.kind)
        strcpy(text, rnd(2) ? "$share/g/" : "$share/h/");
    random_filter(text + strlen(text));
    if (r->model->filter_count == M_FILTERS)
        return;
    a.filter = view_of(text);
    a.wants = rnd(2) ? WANTS_QOS12 : WANTS_QOS12 | WANTS_QOS0;
    iadd_put(&r->b->command, &a);
    f = model_iadd(r->model, next_place(r), a.kind, text, a.client_shard, a.max_len, a.wants);
    (void)apply_both(r);
    assert_int_equal(r->b->answer.value, f->fid);
    more = cursor_of(buffer_view(&r->b->more));
    assert_int_equal(read_le(&more, 8), model_want(f, a.client_shard)->token);
    assert_int_equal(read_le(&more, 8), f->head);
}

static void do_idel(struct run *r)
{
    struct m_filter *f = any_filter(r);
    struct idel      d = { .client_shard = (uint16_t)rnd(M_WANTS), .token = r->b->index << 16 };
    struct m_want   *w = model_want(f, d.client_shard);

    if (!f)
        return;
    d.fid = f->fid;
    if (w && rnd(4))
        d.token = w->token;
    idel_put(&r->b->command, &d);
    (void)apply_both(r);
    model_idel(r->model, d.fid, d.client_shard, d.token);
}

static void do_floors(struct run *r)
{
    floors_begin(&r->b->command);
    for (unsigned i = rnd(6); i > 0; i--) {
        struct m_filter  *f = any_filter(r);
        struct floor_item item = { .client_shard = (uint16_t)rnd(M_WANTS) };

        if (!f)
            continue;
        item.fid = f->fid;
        item.n = rnd(4) ? f->floor + rnd(12) : rnd((uint32_t)f->head + 10);
        floors_add(&r->b->command, &item);
        model_floor(r->model, item.fid, item.client_shard, item.n);
    }
    (void)apply_both(r);
}

static void do_trim(struct run *r)
{
    struct m_filter *f = any_filter(r);
    struct trim_item item = { .reason = TRIM_QUOTA };

    if (!f)
        return;
    item.fid = f->fid;
    item.n = f->floor + rnd(5);
    trim_begin(&r->b->command);
    trim_add(&r->b->command, &item);
    model_trim(r->model, item.fid, item.n);
    (void)apply_both(r);
}

static struct m_message random_message(struct run *r)
{
    struct m_message m = { .flags = (uint8_t)rnd(3) };

    if (m.flags == 0 && rnd(4))
        m.flags |= STORED_YIELDS;
    random_topic(m.topic);
    if (rnd(4) == 0) {    /* few topics, so that rows are replaced */
        strcpy(m.topic, rnd(2) ? "a" : "a/b");
        m.flags |= STORED_RETAIN;
    }
    if (rnd(8))
        (void)snprintf(m.payload, sizeof(m.payload), "%u", ++r->payloads);
    if (rnd(6) == 0)
        m.deadline_ms = r->b->time_ms - 5 + rnd(60000);
    return m;
}

static struct pub_item random_item(struct run *r, const struct m_message *m)
{
    struct pub_item item = { .message = { .flags = m->flags,
                                          .deadline_ms = m->deadline_ms,
                                          .time_ms = r->b->time_ms,
                                          .publisher = rnd(100),
                                          .topic = view_of(m->topic),
                                          .payload = view_of(m->payload) } };

    if (rnd(4) == 0) {
        item.flags |= PUB_RECEIPT | (rnd(3) ? 0 : PUB_RECEIPT_ONLY);
        item.sid = (uint64_t)rnd(4) << 48 | rnd(2);
        item.epoch = 1 + rnd(3);
        item.packet_id = (uint16_t)rnd(M_IDS);
    }
    if (rnd(10) == 0) {
        item.flags |= PUB_DUE;
        item.due_ms = r->b->time_ms + rnd(10000);
    }
    return item;
}

static void do_pub(struct run *r)
{
    struct m_message messages[8];
    struct pub_item  items[8];
    unsigned         count = rnd(9);
    unsigned         which = rnd(4);
    uint64_t         number = r->numbers[which] + (rnd(6) == 0 ? rnd(4) : 1) - 1;

    pub_begin(&r->b->command, producers[which], number);
    for (unsigned i = 0; i < count; i++) {
        messages[i] = random_message(r);
        items[i] = random_item(r, &messages[i]);
        pub_add(&r->b->command, &items[i]);
    }
    (void)apply_both(r);
    assert_int_equal(r->b->answer.value, model_number(r->model, &producers[which], number));
    if (r->b->answer.value != PUB_APPLIED)
        return;
    r->numbers[which] = number + 1;
    assert_int_equal(buffer_len(&r->b->more), count);
    for (unsigned i = 0; i < count; i++)
        assert_int_equal(buffer_view(&r->b->more).p[i], model_item(r->model, &items[i], &messages[i]));
}

static void do_rrel(struct run *r)
{
    struct rrel rrel = { (uint64_t)rnd(4) << 48 | rnd(2), 1 + rnd(3), (uint16_t)rnd(M_IDS) };
    int         found;

    rrel_put(&r->b->command, &rrel);
    (void)apply_both(r);
    found = model_rrel(r->model, &rrel);
    assert_int_equal(r->b->answer.status, found < 0 ? ST_DENIED : ST_OK);
    assert_int_equal(r->b->answer.value, found > 0);
}

static void do_rdrop(struct run *r)
{
    uint64_t sid = (uint64_t)rnd(4) << 48 | rnd(2);

    if (rnd(10))
        return;
    rdrop_put(&r->b->command, sid);
    (void)apply_both(r);
    model_rdrop(r->model, sid);
}

static void do_fire(struct run *r)
{
    uint64_t due_ms = r->b->time_ms - 1000 + rnd(3000);

    fire_put(&r->b->command, due_ms);
    (void)apply_both(r);
    assert_int_equal(r->b->answer.value, model_fire(r->model, due_ms));
}

static void do_clock(struct run *r)
{
    r->b->time_ms += rnd(20) ? rnd(3000) : rnd(2 * M_HOUR_MS);
    clock_put(&r->b->command);
    (void)apply_both(r);
}

static void do_command(struct run *r)
{
    static void (*const commands[])(struct run * r) = {
        do_iadd, do_iadd, do_idel, do_floors, do_floors, do_trim,  do_pub,  do_pub,
        do_pub,  do_pub,  do_pub,  do_rrel,   do_rrel,   do_rdrop, do_fire, do_clock,
    };

    r->b->time_ms += rnd(50);
    commands[rnd(ARRAY_LEN(commands))](r);
}

/* ---- checks ---- */

struct check_read {
    const struct model    *model;
    const struct m_filter *f;
    uint64_t               next;
};

/* What a limit took from between others. */
static void pass_over_gone(struct check_read *c)
{
    while (c->next > c->f->floor && c->next <= c->f->gone &&
           c->model->messages[c->f->messages[c->next - 1]].flags & STORED_YIELDS)
        c->next++;
}

static bool check_one(void *arg, uint64_t n, struct message *m, uint64_t deadline_ms)
{
    struct check_read      *c = arg;
    const struct m_message *expected = &c->model->messages[c->f->messages[n - 1]];

    pass_over_gone(c);
    assert_int_equal(n, c->next++);
    assert_true(view_eq_str(message_topic(m), expected->topic));
    assert_true(view_eq_str(message_payload(m), expected->payload));
    assert_int_equal(m->qos, expected->flags & STORED_QOS);
    assert_int_equal(deadline_ms, expected->deadline_ms);
    return true;
}

static bool check_one_apart(void *arg, uint64_t n, struct message *m, uint64_t time_ms)
{
    struct check_read *c = arg;

    (void)time_ms;
    return check_one(arg, n, m, c->model->messages[c->f->messages[n - 1]].deadline_ms);
}

static void check_filter(struct run *r, const struct m_filter *f)
{
    struct check_read    c = { .model = r->model, .f = f, .next = f->floor + 1 };
    struct shard_reading on_disk;
    uint64_t             from = rnd((uint32_t)f->head + 2);
    uint64_t          floor;
    uint64_t          head;
    uint64_t          next;

    assert_int_equal(shard_bounds(r->b->shard, f->fid, &floor, &head), f->fid != 0);
    if (!f->fid)
        return;
    assert_int_equal(floor, f->floor);
    assert_int_equal(head, f->head);
    if (from > c.next)
        c.next = from;
    while (from % 7 && shard_reading_begin(r->b->shard, f->fid, from, &on_disk))    /* some of it apart */
        from = shard_reading_go(&on_disk, 1 + from * 131 % 2000, check_one_apart, &c);
    next = shard_read(r->b->shard, f->fid, from, SIZE_MAX, check_one, &c);
    pass_over_gone(&c);
    assert_int_equal(next, c.next);
    assert_int_equal(next, f->head + 1);
}

static void check_all(struct run *r)
{
    uint64_t fid;

    assert_null(shard_broken(r->b->shard, &fid));
    assert_null(shard_broken(r->calm->shard, &fid));
    for (unsigned i = 0; i < r->model->filter_count; i++)
        check_filter(r, &r->model->filters[i]);
    assert_true(bench_hash(r->b) == bench_hash(r->calm));
}

/* ---- what happens to the one ---- */

static void copy_from_calm(struct run *r)
{
    while (state_store_step(r->b->store)) {}
    bench_take_over(r->b, r->calm);
}

static void do_accident(struct run *r)
{
    switch (rnd(12)) {
    case 0:
    case 1:
        if (r->b->done)
            bench_checkpoint_start(r->b);
        break;
    case 2:
        bench_crash(r->b);
        r->b->done = true;
        break;
    case 3:
        if (rnd(10) == 0)
            copy_from_calm(r);
        break;
    default:
        (void)state_store_step(r->b->store);
        break;
    }
}

static void run_one(uint32_t seed)
{
    struct run r = { .b = bench_new(NULL, NULL), .calm = bench_new(NULL, NULL), .model = mem_zalloc(sizeof(struct model)) };

    rnd_state = seed;
    r.b->done = true;
    for (unsigned i = 0; i < 4; i++)
        r.numbers[i] = 1;
    while (r.b->index < 600) {
        do_command(&r);
        do_accident(&r);
        if (r.model->filter_count)
            check_filter(&r, any_filter(&r));
        if (rnd(40) == 0)
            check_all(&r);
    }
    check_all(&r);
    bench_free(r.b);
    bench_free(r.calm);
    free(r.model);
}

static void test_random_commands_and_accidents_agree_with_lists(void **state)
{
    (void)state;

    for (uint32_t seed = 1; seed <= 40; seed++) {
        print_message("seed %u\n", seed);
        run_one(seed);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_commands_and_accidents_agree_with_lists),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
