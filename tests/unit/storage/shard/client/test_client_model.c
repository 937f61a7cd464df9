/*
 * test_client_model.c - random commands of a client shard that crashes, writes and is copied at random, against arrays.
 *
 * `b` is the shard that lives dangerously, `calm` one that never writes. The
 * three must agree in every answer and every row, the two in their hash.
 */
#include "tests/unit/model.h"
#include "tests/unit/storage/shard/client_fixture.h"
#include "tests/unit/storage/shard/client_model.h"

struct walk {
    struct bench        *b;
    struct bench        *calm;
    struct client_model *model;
    uint64_t             tokens;
    uint64_t             head;    /* of all indexes: what a new subscription starts from */
    unsigned             changes; /* commands that were not fenced */
};

static const uint16_t shards[M_PLACES] = { 0, 2, 5 };

/* ---- both at once ---- */

/* The command in b->command, to both; their answers are the same. */
static void apply_both(struct walk *r)
{
    struct bench *b = r->b;

    r->model->freed_count = 0;
    buffer_append_view(&r->calm->command, buffer_view(&b->command));
    r->calm->time_ms = b->time_ms;
    bench_apply(b);
    bench_apply(r->calm);
    assert_int_equal(b->answer.status, r->calm->answer.status);
    assert_true(b->answer.value == r->calm->answer.value);
    assert_true(view_eq(buffer_view(&b->more), buffer_view(&r->calm->more)));
}

/* What the cursor has left names the interest the model freed, in any order. */
static void check_freed(struct walk *r, struct cursor *more)
{
    struct client_model  *m = r->model;
    struct freed_interest f;
    unsigned              left = m->freed_count;

    while (freed_next(more, &f)) {
        unsigned i = 0;

        while (i < left && !(m->freed[i].t == f.t && m->freed[i].fid == f.fid && m->freed[i].token == f.token))
            i++;
        assert_true(i < left);
        m->freed[i] = m->freed[--left];
    }
    assert_false(cursor_failed(more));
    assert_int_equal(left, 0);
}

static void check_freed_answer(struct walk *r)
{
    struct cursor more = cursor_of(buffer_view(&r->b->more));

    check_freed(r, &more);
}

/* ---- whom a command names ---- */

static const char *id_of(unsigned client)
{
    static char ids[M_IDS][4];

    (void)snprintf(ids[client], sizeof(ids[client]), "c%u", client % 100);
    return ids[client];
}

/* Mostly its owner, sometimes one that was. */
static struct session_ref some_ref(struct walk *r, unsigned client)
{
    struct m_session  *s = m_living(r->model, client);
    struct session_ref ref = { .client_id = view_of(id_of(client)), .sid = 99, .epoch = 1 };

    if (s) {
        ref.sid = s->sid;
        ref.epoch = s->epoch;
    }
    if (rnd(10) == 0 && r->model->session_count)
        ref.sid = r->model->sessions[rnd(r->model->session_count)]->sid;
    if (rnd(20) == 0)
        ref.epoch -= 1;
    return ref;
}

/* ---- progress ---- */

/* Of the session, as it is or was; or of none. */
static struct cursor_name some_name(struct m_session *s)
{
    unsigned           f = rnd(M_FILTERS);
    struct cursor_name name = { .hash = stable_hash(view_of(m_filters[f])), .place = (uint16_t)rnd(M_PLACES) };

    if (s) {
        name.collision = s->subs[f].collision;
        name.t = s->subs[f].places[name.place].t;
        name.fid = s->subs[f].places[name.place].fid;
    }
    if (rnd(20) == 0)
        name.fid ^= 1;
    if (rnd(20) == 0)
        name.collision ^= 1;
    return name;
}

static uint64_t base_of(struct m_session *s, const struct cursor_name *name)
{
    struct m_cursor *c = s ? m_cursor_named(s, name) : NULL;

    return c ? c->base : rnd(1000);
}

static struct progress_item some_cursor_item(struct m_session *s, char *bits)
{
    struct progress_item item = { .kind = PROGRESS_CURSOR, .name = some_name(s) };
    size_t               len = rnd(8) ? rnd(4) : CURSOR_BITMAP_MAX - rnd(3);
    uint64_t             base = base_of(s, &item.name) + rnd(12);

    for (size_t i = 0; i < len; i++)
        bits[i] = (char)(rnd(3) ? rnd(256) : 0xff);
    item.cursor.base = base > 8 && base < M_ORDINALS - 2048 ? base - rnd(9) : 0;
    item.cursor.bitmap = (struct view){ bits, len };
    return item;
}

static struct window_row some_window(struct m_session *s, uint8_t kind)
{
    struct window_row w = { .packet_id = (uint16_t)rnd(M_PIDS), .kind = kind, .qos = kind == WINDOW_QOS1 ? 1 : 2 };

    if (rnd(4) == 0) {
        w.is_inline = true;
        w.subscription_id = rnd(100);
        w.message = VIEW("message");
        return w;
    }
    w.cursor = some_name(s);
    w.n = base_of(s, &w.cursor) + 1 + (rnd(10) ? rnd(20) : rnd(2000));
    return w;
}

static struct progress_item some_window_item(struct m_session *s)
{
    struct progress_item item = { .kind = PROGRESS_WINDOW_PUT };

    if (rnd(2)) {
        item.window = some_window(s, (uint8_t)(WINDOW_QOS1 + rnd(3)));
        return item;
    }
    item.kind = PROGRESS_WINDOW_DELETE;
    item.window.packet_id = (uint16_t)rnd(M_PIDS);
    if (s && rnd(4)) {
        item.window.n = s->windows[item.window.packet_id].n;
        item.window.cursor.t = s->windows[item.window.packet_id].cursor.t;
        item.window.cursor.fid = s->windows[item.window.packet_id].cursor.fid;
    }
    return item;
}

struct items {
    struct progress_item items[6];
    char                 bits[6][CURSOR_BITMAP_MAX];
    unsigned             count;
};

/* Behind what stands in the command. */
static struct items *add_items(struct walk *r, struct m_session *s, unsigned max)
{
    static struct items it;

    it.count = rnd(max + 1);
    for (unsigned i = 0; i < it.count; i++) {
        it.items[i] = rnd(2) ? some_cursor_item(s, it.bits[i]) : some_window_item(s);
        progress_add(&r->b->command, &it.items[i]);
    }
    return &it;
}

static void m_items(struct m_session *s, const struct items *it)
{
    for (unsigned i = 0; i < it->count; i++)
        m_progress(s, &it->items[i]);
}

/* ---- commands ---- */

static void do_claim(struct walk *r)
{
    static const uint32_t expiries[] = { 0, 3, 20, UINT32_MAX };
    unsigned              client = rnd(M_IDS);
    struct claim_command  c = { .client_id = view_of(id_of(client)), .site = rnd(3), .clean = rnd(6) == 0 };
    struct m_session     *s;
    struct claim_answer   answer;
    struct cursor         more;
    uint64_t              ended;
    bool                  is_new;

    if (r->model->session_count == M_SESSIONS)
        return;
    c.expiry_s = expiries[rnd(4)];
    c.will = rnd(2) ? VIEW("will") : VIEW_NONE;
    claim_put(&r->b->command, &c);
    apply_both(r);
    s = m_claim(r->model, client, &c, r->b->time_ms, &ended);
    more = cursor_of(buffer_view(&r->b->more));
    assert_true(claim_answer_get(&more, &answer));
    is_new = s->sid == 0;
    if (is_new) {    /* never given before */
        assert_null(m_by_sid(r->model, r->b->answer.value));
        s->sid = r->b->answer.value;
    }
    assert_true(r->b->answer.value == s->sid && answer.epoch == s->epoch && answer.present == !is_new);
    assert_true(answer.created_ms == s->created_ms && answer.ended_sid == ended);
}

/* Is the answer to a session's command what it should be? False: it was fenced. */
static bool check_admitted(struct walk *r, const struct m_session *s)
{
    assert_int_equal(r->b->answer.status == ST_DENIED, s == NULL);
    r->changes += s != NULL;
    return s;
}

static void do_detach(struct walk *r)
{
    unsigned           client = rnd(M_IDS);
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);
    uint32_t           expiry_s = rnd(4) ? rnd(30) : UINT32_MAX;
    bool               will_stays = rnd(2);
    struct items      *it;

    detach_begin(&r->b->command, &ref, expiry_s, will_stays);
    it = add_items(r, s, 4);
    apply_both(r);
    if (!check_admitted(r, s))
        return;
    if (!s->detached)
        s->detached_ms = r->b->time_ms;
    s->detached = true;
    s->expiry_s = expiry_s;
    s->will = s->will && will_stays;
    m_items(s, it);
}

static void do_prog(struct walk *r)
{
    unsigned           client = rnd(M_IDS);
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);
    struct items      *it;

    prog_begin(&r->b->command, &ref);
    it = add_items(r, s, 6);
    apply_both(r);
    if (check_admitted(r, s))
        m_items(s, it);
}

static unsigned some_places(struct walk *r, unsigned filter, struct sub_place *places)
{
    unsigned count = 0;

    for (unsigned i = 0; i < M_PLACES; i++) {
        if (rnd(3))
            places[count++] =
                (struct sub_place){ shards[i], 1 + 2 * filter + (rnd(5) == 0), r->head - rnd(4), ++r->tokens - rnd(3) };
    }
    return count;
}

static void do_subc(struct walk *r)
{
    unsigned           client = rnd(M_IDS), count = 1 + rnd(3), filters[3];
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);
    struct subc_item   items[3];
    struct sub_place   places[3][M_PLACES];
    struct cursor      more;

    subc_begin(&r->b->command, &ref);
    for (unsigned i = 0; i < count; i++) {
        filters[i] = rnd(M_FILTERS);
        items[i] = (struct subc_item){ .options = (uint8_t)rnd(256),
                                       .subscription_id = rnd(1000),
                                       .filter = view_of(m_filters[filters[i]]),
                                       .places = places[i] };
        items[i].place_count = (uint16_t)some_places(r, filters[i], places[i]);
        subc_add(&r->b->command, &items[i]);
    }
    apply_both(r);
    if (!check_admitted(r, s))
        return;
    more = cursor_of(buffer_view(&r->b->more));
    for (unsigned i = 0; i < count; i++) {
        struct m_sub *sub = &s->subs[filters[i]];
        bool          was = sub->there;

        m_subscribe(r->model, s, filters[i], &items[i]);
        assert_true(read_le(&more, 8) == stable_hash(items[i].filter));
        assert_int_equal(read_le(&more, 1), sub->collision);
        assert_int_equal(read_le(&more, 1), !was);
        for (unsigned k = 0; k < sub->place_count; k++)
            assert_int_equal(read_le(&more, 8), sub->places[k].base);
    }
    check_freed(r, &more);
}

static void do_unsub(struct walk *r)
{
    unsigned           client = rnd(M_IDS), filter = rnd(M_FILTERS);
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);
    struct items      *it;

    unsub_begin(&r->b->command, &ref, view_of(m_filters[filter]));
    it = add_items(r, s, 3);
    apply_both(r);
    if (!check_admitted(r, s))
        return;
    assert_int_equal(r->b->answer.value, s->subs[filter].there);
    if (s->subs[filter].there)
        m_items(s, it);
    (void)m_unsubscribe(r->model, s, filter);
    check_freed_answer(r);
}

static void do_wput(struct walk *r)
{
    unsigned           client = rnd(M_IDS);
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);
    struct window_row  w = some_window(s, WINDOW_QOS2_SENT);

    wput_put(&r->b->command, &ref, &w);
    apply_both(r);
    if (!check_admitted(r, s))
        return;
    if (s->windows[w.packet_id].kind == WINDOW_QOS2_SENT) {
        assert_int_equal(r->b->answer.status, ST_EXISTS);
        return;
    }
    assert_int_equal(r->b->answer.status, ST_OK);
    s->windows[w.packet_id] = w;
}

static void do_wrel(struct walk *r)
{
    unsigned           client = rnd(M_IDS);
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);
    uint16_t           packet_id = (uint16_t)rnd(M_PIDS);
    struct items      *it;

    wrel_put(&r->b->command, &ref, packet_id);
    it = add_items(r, s, 1);
    apply_both(r);
    if (!check_admitted(r, s))
        return;
    m_items(s, it);
    assert_int_equal(r->b->answer.status, m_wrel(s, packet_id));
}

static void do_wdone(struct walk *r)
{
    unsigned           client = rnd(M_IDS);
    struct session_ref ref = some_ref(r, client);
    struct m_session  *s = m_admitted(r->model, client, &ref);

    wdone_put(&r->b->command, &ref);
    apply_both(r);
    if (check_admitted(r, s))
        s->will = false;
}

static void do_expire(struct walk *r)
{
    unsigned           client = rnd(M_IDS);
    struct session_ref ref = some_ref(r, client);
    bool               force = rnd(3) == 0;
    struct m_session  *s;
    enum status        want = ST_OK;

    if (rnd(10) == 0)
        ref.sid = 0;
    s = ref.sid || !force ? m_admitted(r->model, client, &ref) : m_living(r->model, client);
    if (!m_living(r->model, client))
        want = ST_NOT_FOUND;
    else if (!s)
        want = ST_DENIED;
    else if (!force && (s->will || !m_due(s, r->b->time_ms)))
        want = ST_AGAIN;
    expire_put(&r->b->command, &ref, force);
    apply_both(r);
    assert_int_equal(r->b->answer.status, want);
    if (want != ST_OK)
        return;
    assert_true(r->b->answer.value == s->sid);
    m_end(s);
}

/* Any session there ever was. */
static void do_sweep(struct walk *r)
{
    uint64_t sid = r->model->session_count ? r->model->sessions[rnd(r->model->session_count)]->sid : 0;

    if (rnd(10) == 0)
        sid = rnd(2);
    sweep_put(&r->b->command, sid);
    apply_both(r);
    assert_int_equal(r->b->answer.status, ST_OK);
    assert_int_equal(r->b->answer.value, 0);    /* all of a session here is one slice */
    m_sweep(r->model, sid);
    check_freed_answer(r);
}

static void do_floortick(struct walk *r)
{
    struct m_interest named[8];
    unsigned          count = rnd(9);
    struct cursor     more;

    floortick_begin(&r->b->command);
    for (unsigned i = 0; i < count; i++) {
        named[i] = (struct m_interest){ .t = shards[rnd(M_PLACES)], .fid = 1 + rnd(2 * M_FILTERS) };
        floortick_add(&r->b->command, named[i].t, named[i].fid);
    }
    apply_both(r);
    more = cursor_of(buffer_view(&r->b->more));
    for (unsigned i = 0; i < count; i++) {
        uint64_t floor = m_tick(r->model, named[i].t, named[i].fid);

        if (floor == 0)
            continue;
        assert_int_equal(read_le(&more, 2), named[i].t);
        assert_int_equal(read_le(&more, 8), named[i].fid);
        assert_int_equal(read_le(&more, 8), floor);
    }
    assert_true(cursor_left(&more) == 0 && !cursor_failed(&more));
}

static void do_command(struct walk *r)
{
    static void (*const commands[])(struct walk * r) = {
        do_claim, do_claim,  do_claim, do_detach, do_prog, do_prog,      do_prog, do_subc,
        do_subc,  do_subc,   do_subc,  do_unsub,  do_wput, do_wput,      do_wrel, do_wrel,
        do_wdone, do_expire, do_sweep, do_sweep,  do_prog, do_floortick,
    };

    if (rnd(3) == 0)
        r->b->time_ms += rnd(2000);
    if (r->head < M_ORDINALS / 3)
        r->head += rnd(6);
    commands[rnd(ARRAY_LEN(commands))](r);
}

/* ---- all rows ---- */

struct checking {
    struct m_session *session;
    struct walk       *run;
    unsigned          count;
};

static void check_cursor(const struct m_cursor *c, struct subscription_row *row)
{
    struct cursor_state s = { 0 };
    uint16_t            t;
    uint64_t            fid;
    uint64_t            n;

    place_get(&row->places, &t, &fid);
    assert_true(t == c->t && fid == c->fid && cursor_state_get(&row->cursors, &s));
    assert_int_equal(s.base, c->base);
    for (n = c->base + 1; n <= c->base + s.bitmap.len * 8; n++)
        assert_int_equal((uint8_t)s.bitmap.p[(n - s.base - 1) / 8] >> (n - s.base - 1) % 8 & 1, c->done[n]);
    for (; n < M_ORDINALS; n++)
        assert_false(c->done[n]);
}

static void check_subscription(void *arg, struct subscription_row *row)
{
    struct checking *k = arg;
    unsigned         f = 0;

    while (!view_eq_str(row->filter, m_filters[f]))
        assert_true(++f < M_FILTERS);
    assert_true(k->session->subs[f].there);
    assert_int_equal(row->collision, k->session->subs[f].collision);
    assert_int_equal(row->options, k->session->subs[f].options);
    assert_int_equal(row->subscription_id, k->session->subs[f].id);
    assert_int_equal(row->place_count, k->session->subs[f].place_count);
    for (unsigned i = 0; i < row->place_count; i++)
        check_cursor(&k->session->subs[f].places[i], row);
    k->count++;
}

static void check_window(void *arg, const struct window_row *w)
{
    struct checking         *k = arg;
    const struct window_row *m = &k->session->windows[w->packet_id];

    assert_true(w->packet_id < M_PIDS && w->kind == m->kind && w->is_inline == m->is_inline);
    assert_true(w->n == m->n && w->cursor.fid == m->cursor.fid);
    k->count++;
}

static void check_session(struct walk *r, struct m_session *s)
{
    struct checking k = { .session = s, .run = r };
    unsigned        want = 0;

    client_each_subscription(shard_client(r->b->shard), s->sid, check_subscription, &k);
    for (unsigned f = 0; f < M_FILTERS; f++)
        want += s->subs[f].there;
    assert_int_equal(k.count, want);
    if (s->lives)
        assert_int_equal(look_session(r->b, id_of(s->client)).row.subscriptions, want);
    k.count = want = 0;
    client_each_window(shard_client(r->b->shard), s->sid, check_window, &k);
    for (unsigned i = 0; i < M_PIDS; i++)
        want += s->windows[i].kind != 0;
    assert_int_equal(k.count, want);
}

static void check_session_row(void *arg, struct view client_id, const struct session_row *row)
{
    struct checking  *k = arg;
    struct m_session *s = m_by_sid(k->run->model, row->sid);

    assert_true(s && s->lives && view_eq_str(client_id, id_of(s->client)) && row->epoch == s->epoch);
    assert_true(row->state == (s->detached ? SESSION_ROW_DETACHED : SESSION_ROW_ATTACHED));
    assert_true(row->expiry_s == s->expiry_s && row->created_ms == s->created_ms);
    assert_true(row->detached_ms == (s->detached ? s->detached_ms : 0) && (row->will.len > 0) == s->will);
    k->count++;
}

static void check_sweep(void *arg, uint64_t sid)
{
    struct checking  *k = arg;
    struct m_session *s = m_by_sid(k->run->model, sid);

    assert_true(s && s->ended);
    k->count++;
}

static void check_interest(void *arg, const struct freed_interest *x, uint32_t readers)
{
    struct checking   *k = arg;
    struct m_interest *m = m_interest_of(k->run->model, x->t, x->fid);

    assert_true(m->count == readers && m->token == x->token);
    assert_true(m->reported <= m_lowest(k->run->model, m));    /* I2 */
    k->count++;
}

static void check_due(void *arg, enum client_due what, struct view client_id, const struct session_row *row)
{
    struct checking  *k = arg;
    struct m_session *s = m_by_sid(k->run->model, row->sid);

    assert_true(s && s->lives && s->detached && view_eq_str(client_id, id_of(s->client)));
    assert_true(what == DUE_WILL ? s->will : s->expiry_s != UINT32_MAX);
    k->count++;
}

static void check_timers(struct walk *r)
{
    struct client_shard *cs = shard_client(r->b->shard);
    struct checking      k = { .run = r };
    unsigned             want = 0;

    for (unsigned i = 0; i < r->model->session_count; i++) {
        const struct m_session *s = r->model->sessions[i];

        if (s->lives && s->detached)
            want += (unsigned)s->will + (s->expiry_s != UINT32_MAX);
    }
    assert_true(client_take_due(cs, (uint64_t)1 << 48, UINT32_MAX, check_due, &k) == UINT64_MAX);
    assert_int_equal(k.count, want);
}

struct totals_seen {
    long long sessions;
    long long subscriptions;
};

static void see_totals(void *owner, uint16_t c, long long sessions, long long subscriptions)
{
    struct totals_seen *seen = owner;
    (void)c;

    seen->sessions += sessions;
    seen->subscriptions += subscriptions;
}

static void check_totals(struct walk *r)
{
    static const struct client_events counting = { .counted = see_totals };
    struct totals_seen                seen = { 0 }, want = { 0 };

    for (unsigned i = 0; i < r->model->session_count; i++) {
        const struct m_session *s = r->model->sessions[i];

        want.sessions += s->lives && s->expiry_s > 0;
        for (unsigned f = 0; f < M_FILTERS; f++)
            want.subscriptions += s->subs[f].there;
    }
    client_listen(shard_client(r->b->shard), &counting, &seen);
    client_listen(shard_client(r->b->shard), NULL, NULL);
    assert_int_equal(seen.sessions, want.sessions);
    assert_int_equal(seen.subscriptions, want.subscriptions);
}

static void check_all(struct walk *r)
{
    struct client_shard *cs = shard_client(r->b->shard);
    struct checking      k = { .run = r };
    unsigned             living = 0, ended = 0, wanted = 0;

    for (unsigned i = 0; i < r->model->session_count; i++) {
        check_session(r, r->model->sessions[i]);
        living += r->model->sessions[i]->lives;
        ended += r->model->sessions[i]->ended;
    }
    for (unsigned i = 0; i < r->model->interest_count; i++)
        wanted += r->model->interests[i].count > 0;
    client_each_session(cs, check_session_row, &k);
    assert_int_equal(k.count, living);
    k.count = 0;
    client_each_sweep(cs, check_sweep, &k);
    assert_int_equal(k.count, ended);
    k.count = 0;
    client_each_interest(cs, check_interest, &k);
    assert_int_equal(k.count, wanted);
    check_timers(r);
    check_totals(r);
    assert_true(bench_hash(r->b) == bench_hash(r->calm));
}

/* ---- what happens to the one ---- */

static void copy_from_calm(struct walk *r)
{
    while (state_store_step(r->b->store)) {}
    bench_take_over(r->b, r->calm);
}

static void do_accident(struct walk *r)
{
    switch (rnd(16)) {
    case 0:
        if (r->b->done)
            bench_checkpoint_start(r->b);
        break;
    case 1:
        if (rnd(8) == 0) {
            bench_crash(r->b);
            r->b->done = true;
        }
        break;
    case 2:
        if (rnd(40) == 0)
            copy_from_calm(r);
        break;
    case 3:
        bench_forget_log(r->b, bench_image(r->b));
        break;
    default:
        (void)state_store_step(r->b->store);
        break;
    }
}

static void run_one(uint32_t seed)
{
    struct walk r = { .b = bench_new(NULL, NULL), .calm = bench_new(NULL, NULL) };

    r.model = mem_zalloc(sizeof(*r.model));
    r.tokens = r.head = 10;
    r.b->done = true;
    rnd_state = seed;
    while (r.b->index < 1500) {
        do_command(&r);
        do_accident(&r);
        if (rnd(50) == 0)
            check_all(&r);
        bench_forget_log(r.calm, UINT64_MAX);
    }
    check_all(&r);
    assert_true(r.changes > 500);
    bench_free(r.b);
    bench_free(r.calm);
    m_free(r.model);
}

static void test_random_commands_and_accidents_agree_with_arrays(void **state)
{
    (void)state;

    for (uint32_t seed = 1; seed <= 20; seed++) {
        print_message("seed %u\n", seed);
        run_one(seed);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random_commands_and_accidents_agree_with_arrays),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
