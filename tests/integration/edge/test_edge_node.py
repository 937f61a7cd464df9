"""Devices as a Sparkplug B edge node. The host is written with Eclipse Tahu's sparkplug-payload, and checks every message."""
import contextlib
import itertools
import json
import time

import pytest

from support.mqtt.mqtt_raw import disconnect
from support.mqtt.sparkplug import Host
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates
from support.nodes.cluster import Cluster
from support.nodes.ctl import run
from support.nodes.devices import USERS, Watcher, login
from support.nodes.edge import Edge, mqtt
from support.nodes.ports import free_port
from support.opcua.plc import Plc, require_driver
from support.servers.modbus import Relay, mbpoll, server, tcp_server
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("edge_node")]

DCMD, ANSWERS = "spBv1.0/plant/DCMD/line1/press", "plant/press/cmd_resp"
GOOD, BAD, STALE = 192, 0, 500
SPEED = "tags.speed { address = 0, type = i16, unit = rpm, writable = true, min = -100, max = 3000 }"


def edge_node(settings="", prefix=""):
    return f"{prefix}sparkplug.edge_node {{ group = plant, node = line1\n{settings} }}\n"


def device(port, settings=SPEED, name="press", prefix=""):
    return (f'{prefix}devices.{name} {{ driver = modbus, topic = "plant/{name}", tcp = "127.0.0.1:{port}", timeout = 30s, '
            f"period = 50ms\n{settings} }}\n")


def connector(upstream, settings=""):
    return f'connectors.mqtt.hq {{ server = "127.0.0.1:{upstream.port}"\n{settings} }}\n'


def change_speed(port, watcher, *values, name="press"):
    """Returns when the broker has read each."""
    for value in values:
        mbpoll(port, 0, write=[value])
        watcher.until(f"plant/{name}/speed", value=value)


def queued(api):
    return api.get("/actions/sparkplug:edge_node/metrics").json["metrics"]["queuing"]


def unsent(api):
    """Also those on their way into the queue."""
    metrics = api.get("/actions/sparkplug:edge_node/metrics").json["metrics"]
    return metrics["matched"] - metrics["success"]


@pytest.fixture
def port():
    with tcp_server([7] + [0] * 19) as port:
        yield port


def test_births_data_rebirth_and_deaths():
    tags = """tags.speed { address = 0, type = i16, unit = rpm, description = "Main \\"drive\\"", heartbeat = 100ms }
        tags.plain.address = 1, tags.scaled { address = 1, scale = 0.1 }, tags.real { address = 2, type = f32 }
        tags.count { address = 4, type = u32 }, tags.big { address = 4, type = u64 }, tags.signed { address = 4, type = i64 }
        tags.name { address = 8, type = string, length = 2 }, tags.coil { address = 1, table = coil }
        tags.absent { address = 999, type = i32 }"""
    port, registers = free_port(), [2**16 - 7, 123, 0x3FC0, 0, *[0xFFFF] * 3, 0xFFFE, 0x6162]
    with Broker(edge_node("primary_host = scada") + device(port, tags)) as broker, Host(broker.port()) as host:
        host.send(online=True, timestamp=1)
        assert host.next()["verb"] == "NBIRTH"
        with server(port, registers):
            birth = host.until("DBIRTH", "press", speed=-7)
            host.ask_for_rebirth()
            host.until("NBIRTH", bdSeq=0)
            again = host.until("DBIRTH", "press")
            assert {name: (m["type"], m["value"], m["Quality"]) for name, m in again.items() if name != "absent"} == {
                "speed": ("Int16", -7, GOOD), "plain": ("UInt16", 123, GOOD), "scaled": ("Double", 12.3, GOOD),
                "real": ("Float", 1.5, GOOD), "count": ("Int64", 2**32 - 1, GOOD), "big": ("UInt64", str(2**64 - 2), GOOD),
                "signed": ("Int64", -2, GOOD), "name": ("String", "ab", GOOD), "coil": ("Boolean", True, GOOD)}
            assert [again["absent"][key] for key in ("type", "value", "Quality")] == ["Int32", None, BAD]
            assert [birth["speed"][key] for key in ("engUnit", "Documentation")] == ["rpm", 'Main "drive"']
            with mqtt(broker.port(), "reader", "plant/press/speed") as reader:
                Watcher(reader).until("plant/press/speed", repeat=True)
            mbpoll(port, 0, write=[9])
            assert [(m["name"], m["value"], m["historical"]) for m in host.next()["metrics"]] == [("speed", 9, False)]

            broker.change("tags.plain.address", "tags.renamed.address")
            while "renamed" not in (changed := host.until("DBIRTH", "press")):
                pass
            assert "plain" not in changed
        host.until("DDEATH", "press")
        with server(port, registers):
            host.until("DBIRTH DDATA", "press", speed=-7)
            broker.change("node = line1", "node = line1, enable = false")
            host.until("NDEATH", bdSeq=0)


def test_seq_wraps_and_a_host_is_not_needed(port):
    devices = "".join(device(port, "period = 1h, tags.speed.address = 0", f"d{i}") for i in range(260))
    with Broker("log.console.level = info\n" + edge_node() + devices) as broker, Host(broker.port()) as host:
        eventually(lambda: broker.log_text().count("device_online") == 260 and "sparkplug_node_born" in broker.log_text())
        host.ask_for_rebirth()
        while json.loads(host._lines.get(timeout=60))["verb"] != "NBIRTH":    # the host has come in the middle of a session
            pass
        while len({message["device"] for message in host.seen}) < 260:
            host.next()


def test_readings_of_an_outage_are_history_also_after_a_crash(port):
    with Broker(edge_node("primary_host = scada") + device(port)) as broker:
        watcher = Watcher(mqtt(broker.port(), "reader", "plant/#"))
        with Host(broker.port()) as host:
            host.send(online=True, timestamp=5)
            host.until("DBIRTH DDATA", speed=7)
            host.send(online=False, timestamp=4)    # the will of an earlier connection
            change_speed(port, watcher, 8)
            assert not host.until("DDATA", speed=8)["speed"]["historical"]
            host.send(online=False, timestamp=5)
            host.until("NDEATH", bdSeq=0)
            change_speed(port, watcher, 1, 2, 3)
            api = Api(broker).login()
            eventually(lambda: "the primary host scada is not online" in api.get("/actions/sparkplug:edge_node").text)
            host.seen.clear()
            host.send(online=True, timestamp=6)
            host.until("DDATA", speed=3)
            assert host.seen[1]["metrics"][0]["timestamp"] >= host.seen[0]["metrics"][0]["timestamp"]    # not that of the reading
            assert [(m["verb"], m["metrics"][0]["value"]) for m in host.seen[:2]] == [("NBIRTH", 1), ("DBIRTH", 3)]
            assert host.history() in ([1, 2, 3], [8, 1, 2, 3], [7, 8, 1, 2, 3])    # with what may have followed its last sign of life
            eventually(lambda: queued(api) == 0)    # a gateway removes sent readings later, and holds new ones back
            host.send(online=False, timestamp=6)
            host.until("NDEATH", bdSeq=1)
        resent = unsent(api)
        change_speed(port, watcher, 4, 5)
        eventually(lambda: queued(api) >= resent + 2)
        broker.kill9()
        broker.write_conf(broker.conf_file.read_text().replace(f'127.0.0.1:{port}"', f'127.0.0.1:{free_port()}"'))
        with Host(broker.start().port()) as host:    # the history of a device that is offline now
            host.send(online=True, timestamp=7)
            host.until("NBIRTH", bdSeq=3)
            assert host.until("DBIRTH")["speed"]["Quality"] != GOOD
            host.until("DDEATH")
            assert [value for value in host.history() if value is not None][-2:] == [4, 5]


def test_readings_wait_while_a_crash_has_left_the_hosts_state_online(port):
    state = "spBv1.0/STATE/scada"
    with Broker(edge_node("primary_host = scada") + device(port)) as broker:
        will = {"topic": state, "payload": b'{"online":false,"timestamp":1}', "qos": 1, "retain": True}
        with mqtt(broker.port(), "scada", "spBv1.0/plant/NBIRTH/#", will=will) as first:
            first.publish(state, b'{"online":true,"timestamp":1}', 1, retain=True)
            first.message()
            broker.kill9()
        change_speed(port, Watcher(mqtt(broker.start().port(), "reader", "plant/#")), 1, 2, 3)
        with Host(broker.port()) as host:
            host.send(online=True, timestamp=2)
            host.until("DBIRTH")
            change_speed(port, Watcher(mqtt(broker.port(), "reader", "plant/#")), 4)
            host.until("DDATA", speed=4)
            assert host.history()[-3:] == [1, 2, 3]
            host.send(online=True, timestamp=1)
            eventually(lambda: "check the host's clock" in broker.log_text())


def test_the_state_may_come_from_a_client_that_has_left(port):
    with Broker(edge_node("primary_host = scada") + device(port)) as broker, Host(broker.port()) as host:
        with mqtt(broker.port(), "once") as once:
            once.publish("spBv1.0/STATE/scada", b'{"online":true,"timestamp":1}', 1, retain=True)
            host.until("DBIRTH")
        mbpoll(port, 0, write=[8])
        host.until("DDATA", speed=8)


@pytest.mark.parametrize("is_clustered", [False, True])
def test_history_waits_for_a_slow_primary_host_and_live_values_pass_it(is_clustered):
    names, values, live = [f"d{i}" for i in range(30)], range(1, 41), 0x4120
    with contextlib.ExitStack() as stack:
        port = stack.enter_context(tcp_server([0] + [0x6161] * 124))
        text = ("mqtt.max_mqueue_len = 300\nlisteners.tcp.default.tcp_options { sndbuf = 4KB, send_timeout = 5m }\n" + edge_node("primary_host = scada") +
                "".join(device(port, "tags.speed.address = 0, tags.text { address = 0, type = string, length = 240 }", name) for name in names))
        nodes = list(stack.enter_context(Cluster(3, text, timeout_scale=1))) if is_clustered else [stack.enter_context(Broker(text))]
        watcher = Watcher(mqtt(nodes[0].port(), "reader", "plant/+/speed"))

        def change_all(speed):
            mbpoll(port, 0, write=[speed])
            for name in names:
                watcher.until(f"plant/{name}/speed", value=speed)

        for value in values:
            change_all(0x4120 + value)
        api = Api(nodes[0]).login()
        elsewhere = min(nodes, key=lambda node: "the primary host scada is not online" in node.log_text())
        with Host(elsewhere.port()) as host:
            host.send(online=True, timestamp=1, stops=True)
            eventually(lambda: "the primary host scada takes no messages" in api.get("/actions/sparkplug:edge_node").text)
            backlog = queued(api)
            change_all(live)
            eventually(lambda: queued(api) >= backlog + len(names))
            host.go_on()
            while sum(value > 0x4120 for value in host.history() if value) < len(names) * len(values):
                host.next()    # which checks seq

            def speeds():
                return [(message["device"], m["value"]) for message in host.seen for m in message["metrics"] if m["name"] == "speed"]

            assert live not in host.history() and any(speed == live for _, speed in speeds())
            while set(dict(speeds()).values()) != {live}:    # for a host that ignores is_historical
                host.next()


def silent_host(port, timestamp):
    """The primary host's connection, which reads nothing."""
    state = "spBv1.0/STATE/scada"
    client = mqtt(port, "scada", keepalive=0,
                  will={"topic": state, "payload": b'{"online":false,"timestamp":%d}' % timestamp, "qos": 1, "retain": True})
    client.publish(state, b'{"online":true,"timestamp":%d}' % timestamp, 1, retain=True)
    return client


@pytest.mark.parametrize("has_connector, has_will", [(False, True), (False, False), (True, True)])
def test_what_followed_a_dead_hosts_last_sign_of_life_is_sent_again(port, has_connector, has_will):
    with contextlib.ExitStack() as stack:
        upstream = stack.enter_context(Upstream()) if has_connector else None
        own = connector(upstream, "keepalive = 1h") + edge_node("primary_host = scada, connector = hq") if upstream else edge_node("primary_host = scada")
        broker = stack.enter_context(Broker(own + device(port, SPEED + ", timeout = 1h")))
        server_port = upstream.port if upstream else broker.port()
        observer = stack.enter_context(Host(server_port))

        def send_live(*speeds):
            for speed in speeds:
                mbpoll(port, 0, write=[speed])
                observer.until("DDATA", speed=speed)

        with silent_host(server_port, 1) as first:
            observer.until("DBIRTH")
            send_live(8, 9)    # 8 is noted as sent before 9 is sent
            broker.advance_clock(125 if upstream else 5)    # another broker shows no sign of life, so two minutes stand for it
            first.publish("alive", b"", 1)
            send_live(1, 2, 3)
            observer.seen.clear()
            if not has_will:
                first.send_bytes(disconnect())
        with silent_host(server_port, 2):
            observer.until("NBIRTH")
            while observer.history()[-1:] != [3]:
                observer.next()
            assert observer.history() in ([1, 2, 3], [9, 1, 2, 3])


def test_a_slow_host_loses_nothing_to_the_count_limit_of_qos_0():
    count, topics = 4000, ("plant/line1/press", "spBv1.0/plant/DDATA/line1/press")
    with (Broker("mqtt.max_mqueue_len = auto\nlisteners.tcp.default.tcp_options { sndbuf = 4KB, send_timeout = 5m }") as broker,
          mqtt(broker.port(), "viewer", topics[0]) as viewer, mqtt(broker.port(), "host", topics[1]) as host, mqtt(broker.port(), "node") as node):
        for n in range(count):
            for topic in topics:
                node.publish(topic, b"%01000d" % n)
        node.publish("barrier", b"", 1)
        broker.barrier()
        assert [int(host.message().payload) for _ in range(count)] == list(range(count))
        assert len(list(itertools.takewhile(lambda n: n < count - 1, (int(viewer.message().payload) for _ in range(count))))) < count - 1


def test_each_birth_of_a_device_has_new_aliases_that_take_commands(port):
    with (Broker(USERS + edge_node("primary_host = scada") + device(port, SPEED + ", writers = [scada], tags.t0.address = 1")) as broker,
          Host(broker.port(), "scada", "pw") as host):
        host.send(online=True, timestamp=1)
        first = host.until("DBIRTH")["speed"]["alias"]
        for n in range(1, 19):    # the host checks the aliases
            broker.change(f"tags.t{n - 1}.", f"tags.t{n}.")
            while f"t{n}" not in (birth := host.until("DBIRTH")):
                pass
        verbs = [message["verb"] for message in host.seen]
        assert verbs.count("NBIRTH") == 1 + (verbs.count("DBIRTH") - 1) // 16 > 1
        for speed, alias in ((20, first), (21, birth["speed"]["alias"])):
            host.send(topic=DCMD, metrics=[{"alias": alias, "type": "Int16", "value": speed}])
            host.until("DBIRTH DDATA", speed=speed)


def test_a_full_queue_drops_the_oldest_readings(port):
    with Broker(edge_node("primary_host = scada, resource_opts.max_buffer_records = 3") + device(port)) as broker, Host(broker.port()) as host:
        api = Api(broker).login()
        limits = api.get("/actions/sparkplug:edge_node").json["resource_opts"]
        assert (limits["max_buffer_bytes"], limits["overflow"]) == ("256MB", "drop_oldest")
        change_speed(port, Watcher(mqtt(broker.port(), "reader", "plant/#")), *range(10, 20))
        eventually(lambda: api.get("/actions/sparkplug:edge_node/metrics").json["metrics"]["dropped.queue_full"] >= 7)
        host.send(online=True, timestamp=1)
        host.until("DDATA", speed=19)
        assert 10 not in host.history()


def test_commands_obey_writers_and_limits_and_are_audited(port):
    with (Relay(port) as relay,
          Broker(USERS + edge_node("primary_host = scada") + device(relay.port, SPEED + ", tags.fixed.address = 1, writers = [scada]")) as broker,
          Host(broker.port(), "scada", "pw") as host, Host(broker.port(), "guest", "pw") as guest):
        answers, spy = Watcher(login(broker, "answers", ANSWERS)), login(broker, "spy", DCMD)
        host.send(online=True, timestamp=1)
        aliases = {name: m["alias"] for name, m in host.until("DBIRTH").items()}

        def result(sender, value, tag="speed", **how):
            sender.send(topic=DCMD, metrics=[{"alias": aliases.get(tag, 1), "type": "Int16", "value": value}], **how)
            return answers.next(ANSWERS)["result"]

        assert [result(guest, 1), result(guest, 1, retain=True)] == ["denied"] * 2
        assert result(host, -5) == "ok"
        assert spy.message().payload.endswith(b"\xfb\xff\xff\xff\x0f")    # the denied ones have reached nobody
        host.until("DDATA", speed=-5)
        assert [result(host, 3001), result(host, 1, "fixed"), result(host, 1, "unknown"), result(host, None), result(host, 1, timestamp=1000)] == [
            "out_of_range", "not_writable", "invalid", "invalid", "expired"]
        assert [result(host, 65536 + 20), result(host, -65000)] == ["out_of_range"] * 2    # their low 16 bits are within the limits
        now = int(time.time() * 1000)
        assert [result(host, 20, timestamp=now, qos=qos) for qos in (1, 1, 0, 0)] == ["ok"] * 4
        host.send(topic=DCMD, retain=True, metrics=[{"name": "speed", "type": "Int16", "value": 21}])
        host.send(topic=DCMD, metrics=[{"name": "speed", "type": "Int16", "value": value} for value in (22, 23)])
        assert answers.next(ANSWERS).items() >= {"result": "ok", "written": 2}.items()
        host.send(topic=DCMD, metrics=[{"name": "speed", "type": "Int16", "value": value} for value in (24, 3001)])
        assert answers.next(ANSWERS).items() >= {"result": "out_of_range", "written": 0, "tag": "speed"}.items()
        with login(broker, "raw") as raw:
            raw.publish(DCMD, b"\xff\xff", 1)
            for qos in (1, 0):    # the first could be redelivered
                raw.publish(DCMD, b"\x12\x0d\x0a\x05speed\x50\xfa\xff\xff\xff\x0f", qos)    # -6, without a type or a timestamp
            raw.publish(DCMD + "e", b"\xff\xff", 1)
        assert answers.next(ANSWERS)["result"] == "ok"
        eventually(lambda: all(reason in broker.log_text() for reason in ("it is retained", "it needs a timestamp", "no such device")))
        assert [request.count for request in relay.writes()] == [2**16 - 5, 20, 20, 20, 22, 23, 2**16 - 6]
        audit = [json.loads(line).get("command") for file in broker.folder.rglob("audit.log") for line in file.read_text().splitlines()]
        assert [(c["sender"], c.get("value"), c["result"]) for c in audit if c][:3] == [("guest", 1, "denied")] * 2 + [("scada", -5, "ok")]


@pytest.mark.parametrize("version", ["v4", "v5"])
def test_through_a_connector(port, version):
    with Upstream() as upstream, Host(upstream.port) as host, Broker(
            connector(upstream, f"proto_ver = {version}") + edge_node("connector = hq, primary_host = scada, resource_opts.max_reconnect_interval = 1s") +
            device(port, SPEED + ', writers = ["link:hq"]')) as broker:
        watcher = Watcher(mqtt(broker.port(), "reader", "plant/#"))
        host.send(online=True, timestamp=1)
        host.until("NBIRTH", bdSeq=0)
        alias = host.until("DBIRTH")["speed"]["alias"]
        host.send(topic=DCMD, metrics=[{"alias": alias, "type": "Int16", "value": 50}])
        host.until("DDATA", speed=50)
        api = Api(broker).login()
        assert "sparkplug.edge_node" in api.delete("/actions/sparkplug:edge_node").json["message"]
        assert api.delete("/connectors/mqtt:hq").json["actions"] == ["edge_node"]
        host.ask_for_rebirth()
        host.until("NBIRTH", bdSeq=0)
        host.send(online=False, timestamp=1)
        host.until("NDEATH", bdSeq=0)
        eventually(lambda: upstream.logins().count("plant:line1") == 2)

        upstream.stop()
        change_speed(port, watcher, 1, 2)
        upstream.start()
        with Host(upstream.port) as host:
            host.send(online=True, timestamp=2)
            bd_seq = host.until("NBIRTH")["bdSeq"]["value"]
            host.until("DDATA", speed=2)
            assert bd_seq == 2 and host.history()[-2:] == [1, 2]
            broker.kill9()
            host.until("NDEATH", bdSeq=2)    # the will
            assert host.seen[-1]["qos"] == 1
            broker.start()
            host.until("NBIRTH", bdSeq=3)
            broker.stop()
            host.until("NDEATH", bdSeq=3)


def test_it_follows_the_primary_host_to_the_next_server(port):
    with Upstream() as first, Upstream() as second, Host(first.port) as here, Host(second.port) as there, Broker(
            connector(first, f'failover_servers = ["127.0.0.1:{second.port}"]') + edge_node("connector = hq, primary_host = scada") + device(port)):
        here.send(online=True, timestamp=1)
        here.until("DBIRTH")
        there.send(online=True, timestamp=2)
        here.send(online=False, timestamp=1)
        there.until("DBIRTH", speed=7)


@pytest.mark.parametrize("has_connector, hangs", [(False, False), (False, True), (True, False)])
def test_a_cluster_is_one_edge_node_through_a_failover(port, has_connector, hangs):
    with contextlib.ExitStack() as stack:
        upstream = stack.enter_context(Upstream()) if has_connector else None
        own = connector(upstream) + edge_node("primary_host = scada, connector = hq") if upstream else edge_node("primary_host = scada")
        pinned = "".join(device(port, f'tags.speed.address = 0, nodes = ["n{i}@127.0.0.1"]', f"n{i}") for i in (1, 2, 3))
        nodes = stack.enter_context(Cluster(3, USERS + own + pinned + device(port, SPEED + ', writers = [scada, "link:hq"]'), timeout_scale=1))
        hosts = {node: stack.enter_context(Host(upstream.port if upstream else node.port(), "scada", "pw")) for node in nodes[:2]}

        def await_speed(host, devices, speed):
            while devices:
                message = host.next()
                if any((m["name"], m["value"], m["historical"], m.get("Quality")) == ("speed", speed, False, GOOD) for m in message["metrics"]):
                    devices = devices - {message["device"]}

        def last_bd_seq(host):
            return [message for message in host.seen if message["verb"] == "NBIRTH"][-1]["metrics"][0]["value"]

        hosts[nodes[0]].send(online=True, timestamp=1)
        for host in hosts.values():
            await_speed(host, {"n1", "n2", "n3", "press"}, 7)
        for asker in hosts.values():    # one of them is not on the edge node's node
            asker.ask_for_rebirth()
            for host in hosts.values():
                host.until("NBIRTH")
                await_speed(host, {"n1", "n2", "n3", "press"}, 7)
        bd_seq = last_bd_seq(host)
        failing, = eventually(lambda: [node for node in nodes if f"sparkplug_node_born bd_seq={bd_seq}" in node.log_text()])
        host = next(host for node, host in hosts.items() if node is not failing)
        others = {f"n{i + 1}" for i, node in enumerate(nodes) if node is not failing}

        failing.stand_still() if hangs else failing.kill9()
        mbpoll(port, 0, write=[8])
        host.until("NDEATH", bdSeq=bd_seq)
        assert host.until("NBIRTH")["bdSeq"]["value"] > bd_seq
        await_speed(host, others | {"press"}, 8)
        host.send(topic=DCMD, metrics=[{"name": "speed", "type": "Int16", "value": 9}])
        await_speed(host, others | {"press"}, 9)

        name = f"n{nodes.index(failing) + 1}"
        failing.go_on() if hangs else failing.start()
        await_speed(host, {name}, 9)
        failing.kill9()
        while (message := host.next())["verb"] != "NDEATH" and (message["verb"], message.get("device")) != ("DDEATH", name):
            pass    # an NDEATH comes only if the edge node has returned to that node


def test_in_nanomq_conf(port):
    with Upstream() as upstream, Host(upstream.port) as host, Edge(
            'listeners.tcp.bind = "127.0.0.1:0"\nlog { to = [console] }\nmainspring.' + connector(upstream) +
            edge_node("connector = hq", "mainspring.") + device(port, prefix="mainspring.")):
        host.until("DBIRTH DDATA", speed=7)


def test_types_of_an_opc_ua_server():
    require_driver()
    variables = {"level": ("Int16", -3), "force": ("Float", 1.5), "curve": ("Double", [1.5, 2]), "broken": ("Double", 1), "count": ("UInt32", 1),
                 "since": ("DateTime", "2026-01-02T03:04:05.006Z"), "ancient": ("DateTime", "1960-01-01T00:00:00Z"), "day": ("DATE", 365)}
    with Plc() as plc:
        for name, (kind, value) in variables.items():
            plc.add(f"Line.{name}", kind, value)
        plc.set("Line.broken", 1, "BadSensorFailure")
        tags = {name: (f"Line.{name}", "writable = true") for name in variables}
        with (Broker(USERS + edge_node("primary_host = scada") + plc.device("press", "plant/press", tags, "retain = true, writers = [scada]")) as broker,
              Host(broker.port(), "scada", "pw") as host, login(broker, "raw") as raw):
            answers = Watcher(login(broker, "answers", ANSWERS))
            readings = Watcher(login(broker, "reader", "plant/press/+"))
            for name in variables:
                readings.next(f"plant/press/{name}")
            host.send(online=True, timestamp=1)
            birth = host.until("DBIRTH")
            assert {name: (m["type"], m["value"], m["Quality"]) for name, m in birth.items()} == {
                "level": ("Int16", -3, GOOD), "force": ("Float", 1.5, GOOD), "curve": ("String", "[1.5,2]", GOOD), "broken": ("Double", None, BAD),
                "count": ("Int64", 1, GOOD), "since": ("DateTime", 1767323045006, GOOD), "ancient": ("DateTime", None, BAD),
                "day": ("String", "1991-01-01", GOOD)}

            def result(name, kind, value):
                host.send(topic=DCMD, metrics=[{"name": name, "type": kind, "value": value}])
                return answers.next(ANSWERS)["result"]

            assert [result("since", "DateTime", 1800000000001), result("day", "String", "1991-01-02")] == ["ok", "ok"]
            assert (plc.get("Line.since"), plc.get("Line.day")) == ("2027-01-15T08:00:00.001Z", 366)
            assert [result("level", "Int16", 70000), result("count", "UInt16", 70000)] == ["out_of_range", "invalid"]
            for name, expected in ((b"level", "ok"), (b"count", "invalid")):
                raw.publish(DCMD, b"\x12\x0d\x0a\x05" + name + b"\x50\xfb\xff\xff\xff\x0f", 0)    # -5, without a type
                assert answers.next(ANSWERS)["result"] == expected
            assert (plc.get("Line.level"), plc.get("Line.count")) == (-5, 1)


LINK = """federation.links.cloud { server = "127.0.0.1:1", up = [{ topic = "spBv1.0/plant/#" }], down = [{ topic = "spBv1.0/STATE/scada" }]
    ssl { enable = true, verify = verify_peer, cacertfile = CA, certfile = CERTIFICATE, keyfile = KEY } }"""


def check(folder, text):
    certs = certificates()
    (folder / "f").write_text(text.replace("= CA,", f'= "{certs.ca}",').replace("CERTIFICATE", f'"{certs.client_cert}"').replace("KEY", f'"{certs.client_key}"'))
    return run("check", "-c", "f", cwd=folder)


@pytest.mark.parametrize("text, error", [
    (edge_node() + LINK, "the federation link cloud carries its topics"),
    (edge_node("primary_host = scada") + LINK, "set connector to an MQTT connector"),
    ("sparkplug.edge_node.group = plant", 'node must be a Sparkplug ID: 1 to 256 bytes of text without /, + or #; got ""'),
    (edge_node('group = "a/b"'), "group must be a Sparkplug ID"),
    (edge_node('primary_host = "#"'), "primary_host must be a Sparkplug ID"),
    (edge_node() + device(502, name='"a+b"').replace('plant/"a+b"', "p"), "the name of each device must be a Sparkplug ID"),
    (edge_node("connector = hq"), "there is no connector mqtt:hq"),
    (edge_node("resource_opts.overflow = backpressure"), "overflow must be drop_oldest or drop_new"),
    (edge_node("primary_host = scada") + "retainer.enable = false", "primary_host needs retainer.enable"),
    ("sparkplug.edge_node = true", "sparkplug.edge_node"),
])
def test_check_names_wrong_settings(tmp_path, text, error):
    checked = check(tmp_path, text)
    assert checked.returncode != 0 and error in checked.stdout + checked.stderr


@pytest.mark.parametrize("text", [edge_node("primary_host = local"), edge_node("group = other"),
                                  edge_node("connector = hq") + 'connectors.mqtt.hq.server = "127.0.0.1:1"\n'])
def test_check_accepts_a_link_that_no_host_depends_on(tmp_path, text):
    checked = check(tmp_path, text + LINK)
    assert checked.returncode == 0, checked.stdout + checked.stderr
