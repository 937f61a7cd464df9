"""Every loss of a stored message is announced, and no limit deletes more than the settings of all nodes allow."""
import json
import signal
import struct
import time

import pytest

from support.emqx import archives
from support.faults.power_cut import preload
from support.mqtt.durable_steps import all_messages, come, crash, numbered, payloads, send
from support.nodes.broker import Broker, binary, not_in_static_file, shim
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok
from support.nodes.federation_peers import Site, accepting, retained
from support.nodes.login import metrics
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

SECURE = "profile = secure\ndurable_sessions.message_retention_period = 1d\nmqtt.session_expiry_interval = 1d\n"
FOR_EVER = [("session_expiry_interval", 0xFFFFFFFF)]
HOUR, DAY = 3600, 86400


def get(b, path):
    return json.loads(b._ask_locally(b"GET /api/v5" + path.encode())[1])


def alarms(b):
    return {row["name"]: row for row in get(b, "/alarms?activated=true")["data"]}


def listed(b, name):
    """The sum of all nodes, each of which reports for the shards that it leads. None: a count is unknown."""
    counts = {}
    for alarm in get(b, "/alarms?activated=true")["data"]:
        if alarm["name"] == name:
            for row in alarm["details"]["losses"]:
                counts.setdefault((row["receiver"], row["reason"]), []).append(row.get("messages"))
    return {key: None if None in parts else sum(parts) for key, parts in counts.items()}


def losses(b):
    """Of both alarms. test_returning_receivers.py shows which of them a loss raises."""
    return listed(b, "session_expired") | listed(b, "messages_lost")


def clear_losses(b):
    for name in {"session_expired", "messages_lost"} & alarms(b).keys():
        ok(b, "alarms", "deactivate", name)


def unreachable_action(topic_filter):
    return f"""connectors.http.c.url = "http://127.0.0.1:{free_port()}"
        actions.http.a {{ connector = c, resource_opts.request_ttl = 1h }}
        rule_engine.rules.r {{ sql = "SELECT * FROM \\"{topic_filter}\\"", actions = ["http:a"] }}\n"""


def leave_subscribed(b, name, topic_filter, qos=1, version=5, expiry_s=0xFFFFFFFF):
    with come(b, name, version, properties=[("session_expiry_interval", expiry_s)]) as c:
        assert c.subscribe(topic_filter, qos).codes == [qos]
        c.disconnect()


def fetch(b, name, count):
    with come(b, name, properties=FOR_EVER, present=True) as c:
        return payloads(all_messages(c, count))


def let_limits_act(b, rounds=8):
    for _ in range(rounds):
        b.advance_clock(1)


def advance_until(b, check):
    """Unlike hurry_until(), it moves the clocks of all nodes."""
    def look():
        b.advance_clock(5)
        return check()

    eventually(look, 60 if b.has_test_controls else 400)    # without controls, each step waits for real timers


def reload_with(b, line):
    b.write_conf(b.conf_file.read_text() + f"\n{line}\n")
    ok(b, "conf", "reload")


def test_a_weekend_is_announced_for_every_kind_of_reader_until_an_operator_clears_the_alarm():
    with Broker(SECURE) as b, come(b, "stuck", properties=[*FOR_EVER, ("receive_maximum", 1)], keepalive=0) as stuck:
        stuck.subscribe("held", 1)
        leave_subscribed(b, "historian", "plant")
        leave_subscribed(b, "member", "$share/g/shared")
        for count, topic in enumerate(("plant", "shared", "held"), 3):
            send(b, topic, numbered(count))
        b.advance_clock(11 * HOUR)
        let_limits_act(b)
        assert "backlog_old" not in alarms(b)
        b.advance_clock(2 * HOUR)
        assert b.hurry_until(lambda: alarms(b).get("backlog_old"))["details"]["clientid"] == "historian"
        assert not losses(b)

        b.advance_clock(12 * HOUR)
        b.hurry_until(lambda: len(losses(b)) == 3)
        lost = losses(b)
        assert lost == {("historian", "retention"): 3, ("$share/g/shared", "retention"): 4, ("a subscriber of held", "retention"): 5}
        assert metrics(b)["delivery.lost"] == get(b, "/monitor_current")["lost_msg_count"] == 7
        assert get(b, "/monitor_current")["rejected_msg_count"] == 0
        assert "backlog_old" not in alarms(b)
        ok(b, "clients", "kick", "stuck")    # its own report follows when it reads on or ends
        b.hurry_until(lambda: ("stuck", "retention") in losses(b))
        b.barrier()
        crash(b)
        b.advance_clock(3 * DAY)
        assert lost.keys() & losses(b).keys()
        clear_losses(b)
        b.restart()
        assert not losses(b)


def test_queues_actions_and_expired_sessions_report_their_losses():
    with Broker(SECURE + unreachable_action("jobs")) as b:
        queue = {"name": "jobs", "topic_filter": "jobs", "is_lastvalue": False, "data_retention_period": "1h"}
        assert b" 200 " in b._ask_locally(b"POST /api/v5/queues", json.dumps(queue).encode())[0]
        leave_subscribed(b, "old", "jobs", version=4)
        b.advance_clock(23 * HOUR)
        send(b, "jobs", numbered(2))
        b.advance_clock(2 * HOUR)
        b.hurry_until(lambda: len(losses(b)) == 3)
        assert losses(b) == {("old", "session_expired"): 2, ("http:a", "expired"): 2, ("$queue/jobs", "retention"): 2}


def test_what_was_read_or_asked_for_is_no_loss():
    with Broker(SECURE) as b:
        for name in ("reader", "fresh", "kicked"):
            leave_subscribed(b, name, "t")
        leave_subscribed(b, "casual", "#", qos=0)
        send(b, "t", [b"brief"], properties=[("message_expiry_interval", 1)])
        send(b, "t", numbered(3))
        b.advance_clock(3)
        come(b, "fresh", clean=True).disconnect()
        ok(b, "clients", "kick", "kicked")
        assert fetch(b, "reader", 3) == numbered(3)
        b.advance_clock(2 * DAY)
        let_limits_act(b, 40)
        assert not {"messages_lost", "backlog_old"} & alarms(b).keys() and metrics(b)["delivery.lost"] == 0


@pytest.mark.controls
def test_the_downtime_of_the_broker_does_not_count_for_retention():
    with Broker(SECURE) as b:
        leave_subscribed(b, "returns", "t")
        leave_subscribed(b, "forgotten", "t")
        send(b, "t", [b"brief"], properties=[("message_expiry_interval", DAY)])
        send(b, "t", numbered(3))
        b.stop()
        b._add_clock_offset(14 * DAY)
        b.start()
        let_limits_act(b)
        b.advance_clock(20 * HOUR)
        let_limits_act(b)
        assert metrics(b)["durable.trimmed.retention"] == 0
        assert fetch(b, "returns", 3) == numbered(3)
        b.advance_clock(5 * HOUR)
        assert list(b.hurry_until(lambda: losses(b))) == [("forgotten", "retention")]


def test_a_raised_limit_holds_for_subscriptions_that_were_made_under_the_lower_one():
    with Broker(SECURE + "durable_sessions.max_queue_len = 2") as b:
        leave_subscribed(b, "historian", "t")
        reload_with(b, "durable_sessions.max_queue_len = 20")
        let_limits_act(b)
        send(b, "t", numbered(10))
        assert metrics(b)["durable.trimmed.queue_full"] == 0
        crash(b)
        send(b, "t", numbered(11, 10))
        assert fetch(b, "historian", 20) == numbered(20, 1)


def test_an_import_from_emqx_does_not_limit_durable_sessions(tmp_path):
    not_in_static_file("import of EMQX archives")
    with Broker(SECURE) as b:
        ok(b, "data", "import", archives.write(tmp_path / "a", "mqtt.max_mqueue_len = 3000"))
        assert [ok(b, "conf", "show", key) for key in ("mqtt.max_mqueue_len", "durable_sessions.max_queue_len")] == ["3000\n", "infinity\n"]


def test_a_limit_deletes_only_when_all_connected_nodes_have_it():
    lower = "durable_sessions.message_retention_period = 2s\nretainer.msg_expiry_interval = 2s\n"
    lower += "actions.http.a.resource_opts { overflow = drop_oldest, max_buffer_records = 2 }\n"
    others = "durable_sessions.max_queue_len = 2\ndurable.storage_quota = 1B\nmqtt.session_expiry_interval = 1s\n"
    cluster = Cluster(3, SECURE + unreachable_action("plant/#"), make=lambda number, conf: Node(conf + (lower + others if number < 2 else "")))
    cluster.nodes[2].env["POD_REVISION"] = "next"
    with cluster as nodes:
        def total(name):
            return sum(metrics(node)[name] for node in nodes)

        leave_subscribed(nodes[2], "historian", "plant/#")
        for node in nodes[:2]:
            with come(node, "probe", keepalive=0):
                eventually(lambda: get(node, "/clients/probe")["mqueue_max"] != 2)
        leave_subscribed(nodes[0], "old", "plant/+", version=4)
        for i in range(12):
            send(nodes[2], f"plant/{i}", [b"x"], retain=True)
        let_limits_act(nodes[0], 14)
        assert total("delivery.dropped") == total("durable.trimmed.retention") == total("durable.trimmed.quota") == 0
        assert len(retained(nodes[2], "plant/#")) == 12
        with come(nodes[0], "old", 4, present=True) as old:
            assert len(all_messages(old, 12)) == 12

        assert get(nodes[2], "/actions/http:a/metrics")["metrics"]["dropped"] == 0

        reload_with(nodes[2], lower)
        nodes[0].hurry_until(lambda: total("delivery.lost") == 22)
        nodes[0].hurry_until(lambda: losses(nodes[1]) == {("historian", "retention"): 12, ("http:a", "queue_full"): 10})
        clear_losses(nodes[1])
        assert not losses(nodes[0])


def test_on_nodes_that_differ_the_size_limit_of_an_action_waits_for_a_short_disk():
    conf = SECURE + unreachable_action("t") + """
        actions.http.a.resource_opts.request_ttl = 2s
        actions.http.ring { connector = c, resource_opts { overflow = drop_oldest, max_buffer_records = 2 } }
        rule_engine.rules.r.actions = ["http:a", "http:ring"]\n"""
    with Cluster(3, conf, make=lambda number, text: Node(text + f"actions.http.a.description = n{number}\n")) as nodes:
        send(nodes[0], "t", numbered(5))
        nodes[0].hurry_until(lambda: losses(nodes[0]) == {("http:a", "expired"): 5})
        nodes[0].advance_clock(2 * DAY)
        let_limits_act(nodes[0])
        assert ("http:ring", "queue_full") not in losses(nodes[0])
        for node in nodes:
            reload_with(node, "durable.disk_reserve = 1000000GB")
        nodes[0].hurry_until(lambda: losses(nodes[0]).get(("http:ring", "queue_full")) == 3)


@pytest.mark.parametrize("size", [1, 3])
def test_the_end_of_a_session_or_group_is_a_loss_if_it_expires_and_is_counted_if_the_broker_has_imposed_that(size):
    conf = SECURE + "mqtt.max_session_expiry_interval = 2h\n"
    with Cluster(size, conf) if size > 1 else Broker(conf) as started:
        nodes = started if size > 1 else [started]
        b = nodes[0]
        for name, expiry_s in {"own": HOUR, "capped": DAY, "kicked": DAY, "fresh": DAY, "leaves": DAY}.items():
            leave_subscribed(b, name, "t", expiry_s=expiry_s)
            leave_subscribed(b, name, f"$share/{name}/t", expiry_s=expiry_s)
        send(b, "t", numbered(3))
        b.advance_clock(600)
        ok(b, "clients", "kick", "kicked")
        come(b, "fresh", clean=True).disconnect()
        with come(b, "leaves", properties=[("session_expiry_interval", 60), ("receive_maximum", 1)]) as c:
            c.unsubscribe("$share/leaves/t")
        b.advance_clock(HOUR)
        advance_until(b, lambda: sum(metrics(node)["delivery.dropped.no_member"] for node in nodes) >= 11 and "session_expired" in alarms(b))
        b.advance_clock(HOUR)
        advance_until(b, lambda: len(losses(b)) >= 5)
        assert losses(b) == {("capped", "session_expired"): 3, ("$share/capped/t", "no_member"): 3,
                             ("own", "session_expired"): 3, ("$share/own/t", "no_member"): 3, ("leaves", "session_expired"): 3}
        assert sum(metrics(node)["delivery.lost"] for node in nodes) == 6 and "messages_lost" not in alarms(b)


@pytest.mark.slow
@pytest.mark.controls
@pytest.mark.parametrize("fate", ["dies", "steps down"])
def test_an_expiry_is_announced_although_its_proposer_gets_no_answer(fate):
    names = [f"historian{n}" for n in range(14)]
    with Cluster(3, SECURE + "mqtt { max_session_expiry_interval = 2h, exclusive_subscription = true }\n", timeout_scale=5) as nodes:
        b, *others = nodes
        for name in names:
            leave_subscribed(b, name, "t", expiry_s=DAY)
        for name in names[::2]:    # these stay in the node's memory, and have a timer there
            leave_subscribed(b, name, f"$exclusive/{name}", expiry_s=DAY)
        send(b, "t", numbered(3))
        b.advance_clock(HOUR)
        try:
            for node in others:
                node.process.send_signal(signal.SIGSTOP)
            b.control("jump-clock", (HOUR + 60) * 1000)
            time.sleep(2 if fate == "dies" else 12)    # for a tick, or for two election timeouts, which the links outlast
            if fate == "dies":
                b.kill9()
        finally:
            for node in others:
                node.process.send_signal(signal.SIGCONT)
        if fate == "steps down":
            eventually(lambda: b.log_text().count("cluster_no_quorum") >= 2)    # the alarm has ended
        for node in others:
            node.control("jump-clock", (HOUR + 60) * 1000)
        eventually(lambda: set(losses(others[0])) == {(name, "session_expired") for name in names}, 60, 0.2)


@pytest.mark.controls
def test_a_session_that_its_own_client_finds_expired_is_a_loss():
    with Broker(SECURE + "mqtt.max_session_expiry_interval = 2h\n") as b:
        leave_subscribed(b, "historian", "t", expiry_s=DAY)
        send(b, "t", numbered(3))
        b.barrier()
        b.control("jump-clock", 3 * HOUR * 1000)
        come(b, "historian", properties=FOR_EVER, present=False).close()
        assert eventually(lambda: listed(b, "messages_lost")) == {("historian", "session_expired"): 3}


@pytest.mark.controls
@pytest.mark.parametrize("other_filter", ["other", "$exclusive/other"], ids=["stored", "in-memory"])
def test_a_crash_between_an_expiry_and_its_report_does_not_hide_the_loss(tmp_path, other_filter):
    def commands_in_log():
        return sum(file.read_bytes().count(b"historian") for file in (b.data_dir / "store" / "log").glob("*.log"))

    b = Broker(SECURE + "mqtt { max_session_expiry_interval = 50s, exclusive_subscription = true }\n")
    (tmp_path / "sync-ms").write_bytes(struct.pack("q", 0))
    b.env.update(LD_PRELOAD=preload(shim("slow_sync"), binary()), SLOW_SYNC_FILE=str(tmp_path / "sync-ms"))
    with b, open(tmp_path / "sync-ms", "r+b", buffering=0) as delay:
        with come(b, "historian", properties=FOR_EVER) as c:
            assert c.subscribe("t", 1).codes == c.subscribe(other_filter, 1).codes == [1]
            send(b, "t", numbered(3))
            c.disconnect()
        let_limits_act(b, 3)
        before = commands_in_log()
        delay.write(struct.pack("q", 700))
        b.control("jump-clock", 50_000)
        eventually(lambda: commands_in_log() > before)    # EXPIRE is written, and waits for its sync
        b.kill9()
        del b.env["LD_PRELOAD"]
        b.start()
        assert b.hurry_until(lambda: losses(b)).keys() == {("historian", "session_expired")}


@pytest.mark.slow
@pytest.mark.controls
def test_a_restart_between_a_trim_and_its_report_does_not_hide_the_loss():
    with Broker(SECURE + "durable.shards = 1\ndurable_sessions.max_queue_len = 0") as b:
        leave_subscribed(b, "historian", "t")
        send(b, "t", numbered(3000))    # one walk reports 1,024
        b.restart()    # the messages are in one file, and one trim takes them all
        leave_subscribed(b, "other", "u")
        b.control("jump-clock", b._add_clock_offset(2 * DAY))
        eventually(lambda: metrics(b)["delivery.lost"], pause=0.01)
        send(b, "u", [bytes(400_000)] * 3)    # the stop writes a checkpoint, so the start does not replay the trim
        b.restart()
        let_limits_act(b)
        lost = losses(b)["historian", "retention"]
        with come(b, "historian", properties=FOR_EVER, present=True) as c:
            send(b, "t", [b"last"])
            assert c.message().payload == [*numbered(3000), b"last"][lost]


def test_a_crash_right_after_losses_does_not_hide_them():
    with Broker(SECURE + "mqtt.max_session_expiry_interval = 2s\n") as b:
        for names in (["first", 'sec"ond', "third"], ["after_clearing"]):
            for name in names:
                with come(b, name, properties=FOR_EVER) as c:
                    c.subscribe(name, 1)
                    send(b, name, numbered(3))
            eventually(lambda: metrics(b)["delivery.lost"] == 3 * len(names), pause=0.01)
            for name in names:
                come(b, name).close()    # its command follows the SWEEP
            crash(b)
            eventually(lambda: set(losses(b)) == {(name, "session_expired") for name in names})
            b.restart()    # which waits for a repeated report
            clear_losses(b)
        b.restart()
        b.barrier()
        assert not losses(b)


@pytest.mark.parametrize("limit", ["", "durable_sessions.max_queue_len = 2"])
def test_dropped_messages_of_qos_0_or_past_their_expiry_are_no_loss(limit):
    with Broker(SECURE + "mqtt.session_expiry_interval = 1h\n" + limit) as b:
        queue = {"name": "q", "topic_filter": "t", "is_lastvalue": False, "data_retention_period": "1h"}
        assert b" 200 " in b._ask_locally(b"POST /api/v5/queues", json.dumps(queue).encode())[0]
        leave_subscribed(b, "historian", "t")
        leave_subscribed(b, "member", "$share/g/t")
        leave_subscribed(b, "old", "t", version=4)
        with come(b, "writer", clean=True, properties=()) as writer:
            for qos in (0, 1, 0, 0, 0, 1):
                writer.publish("t", b"x", qos, properties=[("message_expiry_interval", 600)] if qos else [])
        b.advance_clock(2 * HOUR)
        b.hurry_until(lambda: "session_expired" in alarms(b) and metrics(b)["mq.dropped"])
        b.advance_clock(DAY)
        b.hurry_until(lambda: metrics(b)["delivery.dropped"] == 6 + 6 + 2)
        let_limits_act(b, 35)
        come(b, "old", 4, clean=False, present=False).disconnect()
        let_limits_act(b, 2)
        assert losses(b).keys() == {("old", "session_expired")} and "messages_lost" not in alarms(b)
        clear_losses(b)

        send(b, "t", [b"x"], properties=[("message_expiry_interval", 7 * DAY)])
        b.advance_clock(2 * DAY)
        b.hurry_until(lambda: len(losses(b)) == 3)
        assert losses(b) == {(name, "retention"): 1 for name in ("historian", "$share/g/t", "$queue/q")}


def test_the_filter_of_a_kicked_client_loses_nothing_while_a_cluster_still_has_it():
    with Cluster(3, SECURE + "durable_sessions.max_queue_len = 2") as nodes:
        leave_subscribed(nodes[0], "kicked", "t")
        with come(nodes[0], "reader", properties=FOR_EVER, keepalive=0) as reader:
            reader.subscribe("t", 1)
            ok(nodes[0], "clients", "kick", "kicked")
            for text in numbered(5):
                send(nodes[0], "t", [text])
                assert reader.message().payload == text
            let_limits_act(nodes[0], 35)
        assert metrics(nodes[0])["durable.trimmed.queue_full"] > 0 and not losses(nodes[0])


def test_a_trim_is_judged_the_same_after_a_restart():
    with Broker(SECURE + "mqtt.exclusive_subscription = true") as b:
        for name, expiry_s in ("expired", 600), ("lost", 7 * DAY):
            leave_subscribed(b, name, f"$exclusive/{name}")    # such a session reports a trim only when its client returns
            send(b, name, numbered(3), properties=[("message_expiry_interval", expiry_s)])
        b.advance_clock(DAY + HOUR)
        b.hurry_until(lambda: metrics(b)["durable.trimmed.retention"] == 6)
        b.restart()
        for name in ("expired", "lost"):
            send(b, name, [b"marker"])
            assert fetch(b, name, 1) == [b"marker"]
        assert (metrics(b)["delivery.dropped"], metrics(b)["delivery.lost"]) == (6, 3)


@pytest.mark.slow
def test_the_end_of_a_group_is_announced_after_a_restart_that_follows_the_eviction():
    with Cluster(3, SECURE + "mqtt.max_session_expiry_interval = 1h") as nodes:
        for topic_filter in ("t", "$share/g/t"):
            leave_subscribed(nodes[0], "capped", topic_filter)
        send(nodes[0], "t", numbered(3))
        nodes[0].advance_clock(HOUR)
        eventually(lambda: ("capped", "session_expired") in losses(nodes[0]))
        for node in nodes:
            node.restart()
        advance_until(nodes[0], lambda: losses(nodes[0]).get(("$share/g/t", "no_member")) == 3)


@pytest.mark.slow
def test_retention_is_announced_between_the_eviction_of_the_last_member_and_the_end_of_its_group():
    conf = SECURE + "mqtt.max_session_expiry_interval = 1h\ndurable_sessions.message_retention_period = 1h"
    with Cluster(3, conf) as nodes:
        def total(name):
            return sum(metrics(node)[name] for node in nodes)

        leave_subscribed(nodes[0], "capped", "$share/g/t")
        for text in numbered(20):
            send(nodes[0], "t", [text])
            nodes[0].advance_clock(10)
        nodes[0].advance_clock(HOUR - 200)
        advance_until(nodes[0], lambda: total("delivery.dropped.retention") + total("delivery.dropped.no_member") == 20)
        eventually(lambda: total("delivery.lost") == 20)


def test_the_default_message_expiry_is_the_longest_of_all_connected_nodes():
    with Cluster(3, SECURE) as nodes:
        def expiry_s():
            send(nodes[0], "probe", [b"x"])
            return probe.message().get("message_expiry_interval")

        reload_with(nodes[0], "mqtt.message_expiry_interval = 10m\ndurable_sessions.max_queue_len = 2")
        with come(nodes[0], "witness", keepalive=0):    # its limit shows when the node knows those of the others
            eventually(lambda: get(nodes[0], "/clients/witness")["mqueue_max"] != 2)
        leave_subscribed(nodes[1], "historian", "t")
        send(nodes[0], "t", [b"client"])
        nodes[0]._ask_locally(b"POST /api/v5/publish", b'{"topic": "t", "payload": "api", "qos": 1}')
        nodes[0].advance_clock(HOUR)
        send(nodes[1], "t", [b"marker"])
        assert fetch(nodes[1], "historian", 3) == [b"client", b"api", b"marker"]

        for node in nodes[1:]:
            reload_with(node, "mqtt.message_expiry_interval = 1h")
        with come(nodes[0], "probe", clean=True, properties=(), keepalive=0) as probe:
            probe.subscribe("probe", 1)
            assert 600 < nodes[0].hurry_until(expiry_s) <= HOUR


@pytest.mark.parametrize("topic_filter", ["t", "$share/g/t"])
def test_the_default_message_expiry_is_a_loss_and_a_publishers_is_none(topic_filter):
    def lost_after(seconds, **properties):
        with come(b, "plc", clean=True, properties=()) as plc:
            assert plc.publish("t", b"late", 1, properties=properties).code == 0
        b.advance_clock(seconds)
        send(b, "t", [b"marker"])
        with come(b, "historian", properties=FOR_EVER, present=True) as c:
            assert payloads(all_messages(c, 1)) == [b"marker"]
            c.disconnect()
        let_limits_act(b, 3)
        return losses(b)

    with Broker(SECURE + "mqtt.message_expiry_interval = 1h") as b:
        leave_subscribed(b, "historian", topic_filter)
        assert lost_after(2 * HOUR, message_expiry_interval=60) == {}
        assert lost_after(HOUR + 5) == {("historian", "expired"): 1}
        reload_with(b, "mqtt.message_expiry_interval = infinity")
        b.advance_clock(5)
        assert lost_after(2 * HOUR, message_expiry_interval=60) == {("historian", "expired"): 1}


@pytest.mark.parametrize("size", [10, 900_000])
def test_a_default_expiry_stays_a_loss_after_its_removal_and_a_restart(size):
    with Broker(SECURE + "mqtt.message_expiry_interval = 1h") as b:
        leave_subscribed(b, "historian", "t")
        send(b, "t", [b"x" * size])
        send(b, "t", [b"brief"], properties=[("message_expiry_interval", HOUR)])
        reload_with(b, "mqtt.message_expiry_interval = infinity")
        crash(b)
        b.advance_clock(2 * HOUR)
        send(b, "t", [b"marker"])
        with come(b, "historian", properties=FOR_EVER, present=True) as c:
            assert payloads(all_messages(c, 1)) == [b"marker"]
        assert eventually(lambda: losses(b)) == {("historian", "expired"): 1}


def test_a_gateways_default_expiry_is_a_loss_on_its_link_and_behind_it(tmp_path):
    authority, topic = Authority(tmp_path, "sites"), "plant/mill/t"
    with Broker(SECURE + accepting(authority)) as cloud, Site(
            authority, "mill", cloud, 'up = [{ topic = "plant/mill/#" }]', SECURE + "mqtt.message_expiry_interval = 1h") as site:
        leave_subscribed(cloud, "historian", topic)
        send(site.broker, topic, [b"lost on the link"])
        send(site.broker, topic, [b"brief"], properties=[("message_expiry_interval", HOUR)])
        site.broker.advance_clock(2 * HOUR)
        with come(cloud, "watcher", clean=True, properties=()) as watcher:
            watcher.subscribe(topic, 1)
            for payload in b"first", b"second":    # the second connection compares the cloud's mark with the stored record
                send(site.broker, topic, [payload])
                site.connect()
                m = watcher.message()
                assert m.payload == payload and m.get("message_expiry_interval") <= HOUR
                site.cut()
        assert eventually(lambda: losses(site.broker)) == {("cloud", "expired"): 1}
        cloud.advance_clock(2 * HOUR)
        send(cloud, topic, [b"marker"])
        with come(cloud, "historian", properties=FOR_EVER, present=True) as c:
            assert payloads(all_messages(c, 1)) == [b"marker"]
        let_limits_act(cloud, 3)
        assert losses(cloud) == {("historian", "expired"): 2}


def test_a_default_expiry_stays_a_loss_after_an_import(tmp_path):
    with Broker(SECURE + "mqtt.message_expiry_interval = 1h") as b:
        leave_subscribed(b, "historian", "t")
        send(b, "t", [b"x"])
        send(b, "t", [b"brief"], properties=[("message_expiry_interval", HOUR)])
        ok(b, "data", "export", str(tmp_path / "archive"))
    with Broker(SECURE) as b:
        ok(b, "data", "import", str(tmp_path / "archive"))
        b.advance_clock(2 * HOUR)
        with come(b, "historian", properties=FOR_EVER, present=True):
            assert eventually(lambda: losses(b)) == {("historian", "expired"): 1}


def test_a_default_expiry_of_zero_is_an_announced_loss():
    with Broker(SECURE + "mqtt.message_expiry_interval = 0s") as b, come(b, "historian") as c:
        c.subscribe("t", 1)
        send(b, "t", [b"x"])
        assert eventually(lambda: losses(b)) == {("historian", "expired"): 1}


def test_a_removed_default_message_expiry_no_longer_applies_to_a_connected_publisher():
    with Broker(SECURE + "mqtt.message_expiry_interval = 1h") as b, come(b, "plc") as plc, come(b, "reader") as reader:
        reader.subscribe("t", 1)
        plc.publish("t", b"before", 1)
        assert reader.message().get("message_expiry_interval")
        reload_with(b, "mqtt.message_expiry_interval = infinity")
        b.barrier()
        plc.publish("t", b"after", 1)
        assert reader.message().get("message_expiry_interval") is None


def test_a_queue_length_that_comes_into_force_late_names_the_stuck_client():
    """As in a cluster's first second: the largest length applies until all nodes are known to agree."""
    with Cluster(3, "durable_sessions.max_queue_len = 5") as cluster:
        first, other = cluster[0], cluster[2]
        reload_with(other, "durable_sessions.max_queue_len = 1000")
        with come(first, "stuck", properties=[*FOR_EVER, ("receive_maximum", 1)], keepalive=0) as stuck:
            eventually(lambda: get(first, "/clients/stuck")["mqueue_max"] == 1000)
            stuck.subscribe("held", 1)
            send(first, "held", numbered(40))
            eventually(lambda: get(first, "/clients/stuck")["mqueue_len"] == 39)
            reload_with(other, "durable_sessions.max_queue_len = 5")
            eventually(lambda: listed(first, "messages_lost") == {("stuck", "queue_full"): 34})
