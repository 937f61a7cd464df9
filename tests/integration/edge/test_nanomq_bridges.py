"""bridges.mqtt of a nanomq.conf, against mosquitto and against Mainspring."""
import json
import socket
import subprocess

import pytest

from support.mqtt.mqtt_raw import CONNECT, PINGREQ, PUBLISH, SUBSCRIBE
from support.nodes.broker import Broker
from support.nodes.edge import LOOPBACK, REST, Edge, mqtt
from support.nodes.federation_peers import send_all
from support.servers.gate import Gate
from support.servers.mqtt_peers import ScriptedServer, Upstream
from support.waiting import eventually


def bridge(port, settings):
    return LOOPBACK + REST + f'bridges.mqtt.up {{ server = "mqtt-tcp://127.0.0.1:{port}"\n clientid = gateway\n backoff_max = 1s\n{settings} }}\n'


# filter, target, further keys, a topic, and what becomes of it
REMAPS = [
    ("k/#", "", "", "k//a", "k//a"),
    ("f/+", "fixed", "", "f/x", "fixed"),
    ("+/nanomq/#", "#", "", "cmd/nanomq/a//b", "a//b"),
    ("m/+/n/+/o", "+/n", "", "m/1/n/2/o", "1/n"),
    ("t/+/u", "+/u", 'prefix = "it\'s/", suffix = "/end"', "t/1/u", "it's/1/u/end"),
]


def test_topics_qos_and_retain_are_remapped_in_both_directions_on_one_connection():
    forwards = [f'{{ local_topic = "{f}", remote_topic = "{to}", {more} }}' for f, to, more, _, _ in REMAPS]
    subscriptions = [f'{{ remote_topic = "{f}", local_topic = "{to}", qos = 1, {more} }}' for f, to, more, _, _ in REMAPS]
    forwards += ['{ local_topic = "two", remote_topic = "one", qos = 0, retain = 1 }', '{ local_topic = "two", remote_topic = "", retain = 0 }']
    subscriptions += ['{ remote_topic = "r", local_topic = "kept", qos = 1, retain = 1 }']
    settings = "proto_ver = 5\nforwards = [%s]\nsubscription = [%s]" % ("\n".join(forwards), "\n".join(subscriptions))
    with Upstream() as up, Edge(bridge(up.port, settings)) as b:
        b.await_bridge()
        for sender, receiver in ((b.port(), up.port), (up.port, b.port())):
            with mqtt(sender, "from") as source, mqtt(receiver, "to", "#") as sink:
                for _, _, _, topic, _ in REMAPS:
                    source.publish(topic, b"\x00\xff", qos=1, properties=[("user_property", ("k", "v"))])
                got = [sink.message() for _ in REMAPS]
                assert [m.topic for m in got] == [row[4] for row in REMAPS]
                assert {(m.payload, m.qos, m.get("user_property")) for m in got} == {(b"\x00\xff", 1, ("k", "v"))}
        with mqtt(b.port(), "here", "kept") as here, mqtt(up.port, "there", "+") as there:
            here.publish("two", "x", qos=2, retain=True)
            assert {(m.topic, m.qos, m.retain) for m in (there.message(), there.message())} == {("one", 0, True), ("two", 2, False)}
            there.publish("r", "x", qos=1)
            assert here.message().retain
        assert up.logins().count("gateway") == 1


@pytest.mark.parametrize("upstream, version", [(Upstream, 4), (Broker, 4), (Broker, 5)])
def test_a_two_way_tree_has_no_echo(upstream, version):
    both = '[{ local_topic = "t/#", remote_topic = "t/#", qos = 1 }]'
    with upstream() as up:
        port = up.port() if upstream is Broker else up.port
        with Edge(bridge(port, f"proto_ver = {version}\nforwards = {both}\nsubscription = {both}")) as b:
            b.await_bridge()
            with mqtt(b.port(), "here", "t/#") as here, mqtt(port, "there", "t/#") as there:
                for sender, payload in [(here, b"1"), (there, b"2"), (here, b"3"), (there, b"4")]:
                    sender.publish("t/x", payload, qos=1)    # an echo would come before the next message
                    assert (here.message().payload, there.message().payload) == (payload, payload)


@pytest.mark.parametrize("setting, is_clean", [("", True), ("clean_start = false", False)])
def test_a_two_way_bridge_has_a_clean_session_by_default_as_in_nanomq(setting, is_clean):
    topics = 'forwards = [{ local_topic = up, remote_topic = "" }]\nsubscription = [{ remote_topic = down, local_topic = "", qos = 1 }]\n'
    with ScriptedServer() as server, Edge(bridge(server.port, topics + setting)):
        assert bool(server.accept().connect[7] & 0x02) == is_clean


def test_a_full_cache_drops_its_oldest_messages_and_the_plant_goes_on():
    sent = [b"%d" % i for i in range(60)]
    with Upstream() as up:
        mqtt(up.port, "there", "t", clean=False, version=4).disconnect()
        up.stop()
        with Edge(bridge(up.port, 'forwards = [{ local_topic = t, remote_topic = "" }]') + "bridges.mqtt.cache.disk_cache_size = 20") as b:
            with mqtt(b.port(), "plc", version=4) as plc, mqtt(b.port(), "panel", "t") as panel:
                send_all(plc, (("t", payload) for payload in sent))
                assert [panel.message().payload for _ in sent] == sent
            b.hurry_until(lambda: "action_records_dropped action=mqtt:up" in b.log_text())
            up.start()
            with mqtt(up.port, "there", clean=False, version=4) as there:
                kept = [there.message().payload]
                while kept[-1] != sent[-1]:
                    kept.append(there.message().payload)
            assert kept == sent[-len(kept):] and len(kept) < len(sent)


def test_an_outage_and_a_kill_lose_nothing_and_a_full_queue_refuses():
    with Upstream() as up:
        mqtt(up.port, "there", "t", clean=False, version=4).disconnect()
        up.stop()
        text = bridge(1, f'hybrid_bridging = true\nhybrid_servers = ["mqtt-tcp://127.0.0.1:{up.port}"]\n'
                         'forwards = [{ local_topic = t, remote_topic = "" }]')
        text += "mainspring.actions.mqtt.up.resource_opts.max_buffer_records = 20"
        with Edge(text) as b:
            acknowledged = []
            with mqtt(b.port(), "plc") as plc:
                def is_refused():
                    payload = b"%d" % len(acknowledged)
                    code = plc.publish("t", payload, qos=1).code
                    acknowledged.extend([payload] * (code < 0x80))
                    return code == 0x97
                eventually(is_refused)
            assert len(acknowledged) >= 20
            assert b.rest("POST", "/mqtt/publish", {"topic": "t", "payload": "late", "qos": 1})[1] == {"code": 102}
            b.kill9()
            up.start()
            with mqtt(up.port, "there", clean=False, version=4) as there:
                b.start()
                assert [there.message().payload for _ in acknowledged] == acknowledged


def test_a_qos2_backlog_stays_below_the_limit_of_unreleased_messages_that_emqx_has():
    """Mainspring has the same limit, mqtt.max_awaiting_rel, which MQTT 3.1.1 cannot announce."""
    sent, gate = [b"%d" % i for i in range(300)], Gate(None)
    with Broker() as up, Edge(bridge(gate.port, 'forwards = [{ local_topic = t, remote_topic = "", qos = 2 }]')) as b:
        with mqtt(b.port(), "plc") as plc, mqtt(up.port(), "there") as there:
            there.subscribe("t", qos=0)
            assert max(send_all(plc, (("t", payload) for payload in sent))) < 0x80
            gate.target = up.port()
            with gate:
                assert [there.message().payload for _ in sent] == sent


def test_a_transparent_bridge_follows_local_subscriptions_and_tells_its_state():
    with Upstream() as up, Edge(bridge(up.port, "proto_ver = 5\ntransparent = true")) as b:
        with mqtt(up.port, "there") as there, mqtt(b.port(), "here", "cmd/+") as here:
            eventually(lambda: there.publish("cmd/a", "x", qos=1).code == 0)
            assert here.message().topic == "cmd/a"
            here.unsubscribe("cmd/+")
            eventually(lambda: there.publish("cmd/a", "x", qos=1).code == 0x10)
        with mqtt(b.port(), "watcher", "$SYS/brokers/client_status/gateway") as watcher:
            def next_state():
                return json.loads(watcher.message().payload)["status"]
            eventually(lambda: next_state() == "online")
            b.barrier()
            watcher.drain()    # a subscriber may get the retained and the live copy of one message
            up.stop()
            assert eventually(next_state) == "offline"


def test_tcp_options_apply_and_metrics_count_bytes_and_reconnects():
    def named(name, tcp):
        return f'bridges.mqtt.{name} {{ server = "mqtt-tcp://127.0.0.1:{up.port}", clientid = {name}, backoff_max = 1s, tcp {{ {tcp} }}\n' + (
            f'forwards = [{{ local_topic = {name}, remote_topic = "" }}], subscription = [{{ remote_topic = down, local_topic = "" }}] }}\n')

    def metrics():
        return {row["bridge name"]: row for row in b.rest("GET", "/metrics")[1]["metrics"]}
    with Upstream() as up, Edge(LOOPBACK + REST + named("bound", "bind_interface = lo, keepalive = true, keepidle = 50m, keepcnt = 3") +
                                named("optional", "bind_interface = absent0") + named("required", "bind_interface = absent0, nodelay = true")) as b:
        eventually(lambda: metrics()["bound"]["connected"] and metrics()["optional"]["connected"])
        eventually(lambda: "No such device on interface absent0" in b.log_text())
        assert "required" not in up.logins()
        eventually(lambda: [line for line in subprocess.check_output(["ss", "-tnoH", f"dport = :{up.port}"], text=True).splitlines()
                            if "%lo:" in line and ("keepalive,49min" in line or "keepalive,50min" in line)])
        with mqtt(b.port(), "here", "down") as here, mqtt(up.port, "there") as there:
            here.publish("bound", bytes(1000), qos=1)
            there.publish("down", bytes(3000))
            here.message()
        eventually(lambda: metrics()["bound"].items() >= {"sent messages": 1, "received messages": 1}.items())
        row = metrics()["bound"]
        assert (row["sent bytes"] // 1000, row["received bytes"] // 1000, row["uplink msg dropped"], row["downlink msg dropped"]) == (1, 3, 0, 0)
        up.stop()
        up.start()
        eventually(lambda: metrics()["bound"]["MQTT reconnect times"] > row["MQTT reconnect times"])


def test_the_backlog_waits_for_the_suback():
    topics = 'forwards = [{ local_topic = request, remote_topic = "" }]\nsubscription = [{ remote_topic = answer, local_topic = "", qos = 1 }]'
    with socket.create_server(("127.0.0.1", 0)) as server, Edge(bridge(server.getsockname()[1], topics)) as b:
        server.settimeout(60)
        mqtt(b.port(), "plc").publish("request", b"x", qos=1)

        def next_packet():
            head = connection.recv(2, socket.MSG_WAITALL)
            return (head[0] >> 4, connection.recv(head[1], socket.MSG_WAITALL) if head[1] else b"") if head else (None, b"")

        kind = None
        while kind != CONNECT:    # the connector's check opens a connection without a packet
            connection, _ = server.accept()
            connection.settimeout(60)
            kind, _ = next_packet()
        with connection:
            connection.sendall(bytes([0x20, 2, 0, 0]))
            while (packet := next_packet())[0] == PINGREQ:
                connection.sendall(bytes([0xD0, 0]))
            assert packet[0] == SUBSCRIBE
            connection.sendall(bytes([0x90, 3]) + packet[1][:2] + b"\1")
            while (packet := next_packet())[0] == PINGREQ:
                connection.sendall(bytes([0xD0, 0]))
            assert packet[0] == PUBLISH
