"""The session of an MQTT bridge on the other broker."""
import re
import time
from types import SimpleNamespace

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import SECURE, Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath, rule
from support.nodes.edge import mqtt
from support.servers.mqtt_peers import ScriptedServer, Upstream
from support.waiting import eventually

VERSIONS = ["proto_ver = v5", "bridge_mode = true"]
ACTION = 'actions.mqtt.old { connector = old, parameters { payload = "${payload}", qos = "${qos}" } }\n'


def inbound(up, settings):
    return (f'profile = secure, dashboard.default_password = public\nconnectors.mqtt.old {{ server = "127.0.0.1:{up.port}", {settings} }}\n'
            'sources.mqtt.old { connector = old, parameters { topic = "plant/#", no_local = true } }\n' +
            rule("from_old", 'SELECT * FROM "$bridges/mqtt:old"', {"function": "relay", "args": {"origin": "mqtt:old"}}))


def two_way(up, settings):
    return inbound(up, settings) + ACTION + rule("to_old", 'SELECT * FROM "plant/#"', "mqtt:old")


def historian(node, topic=None):
    return mqtt(node.port(), "historian", topic, version=4, clean=False)


def payloads_until(client, last):
    seen = set()
    while last not in seen:
        seen.add(client.message().payload.decode())
    return seen


def write_back(api, path, **changes):
    answer = api.put(path, {**api.get(path).json, **changes})
    assert answer.status == 200, answer.json
    return answer.json


def misses_a_message(up, b, end):
    """Whether a message is missed that the other broker takes while `b` is down."""
    b.await_connected("mqtt:old", "sources")
    historian(b, "plant/#").disconnect()
    end()
    with mqtt(up.port, "plc") as plc:
        plc.publish("plant/value", f"during {end.__name__}", qos=1)
        b.start().await_connected("mqtt:old", "sources")
        plc.publish("plant/value", f"after {end.__name__}", qos=1)
    with historian(b) as reader:
        return f"during {end.__name__}" not in payloads_until(reader, f"after {end.__name__}")


@pytest.mark.parametrize("settings", VERSIONS)
def test_a_two_way_bridge_misses_nothing_at_a_restart(settings):
    with Upstream() as up, DataPath(two_way(up, settings)) as b:
        assert not misses_a_message(up, b, b.kill9)
        assert write_back(b.api, "/connectors/mqtt:old")["clean_start"] is False
        write_back(b.api, "/sources/mqtt:old")
        assert not misses_a_message(up, b, b.stop)


@pytest.mark.parametrize("settings", ["", "proto_ver = v5", 'static_clientids = [{ ids = [plant] }]'])
def test_a_source_misses_nothing_at_a_restart(settings):
    with Upstream() as up, DataPath(inbound(up, settings)) as b:
        assert write_back(b.api, "/connectors/mqtt:old")["clean_start"] is False
        assert not misses_a_message(up, b, b.kill9)


def test_the_probe_of_a_new_source_leaves_no_session():
    with Upstream("log_type all") as up, DataPath(inbound(up, "proto_ver = v5")) as b:
        b.await_connected("mqtt:old", "sources")
        source = {"type": "mqtt", "name": "new", "connector": "old", "parameters": {"topic": "plant/#"}}
        assert b.api.post("/sources_probe", source).status == 204
        _, probe = up.subscribers()
        with Client(up.port, 4) as c:
            assert not c.connect(probe, clean=False).session_present


def test_only_a_chosen_clean_start_ends_the_default():
    with Upstream() as up, DataPath(inbound(up, "proto_ver = v5") + "profile = legacy") as b:
        assert write_back(b.api, "/connectors/mqtt:old")["clean_start"] is True
        assert b.api.post("/actions", {"type": "mqtt", "name": "old", "connector": "old", "parameters": {}}).status == 201
        assert b.api.get("/connectors/mqtt:old").json["clean_start"] is False
        write_back(b.api, "/connectors/mqtt:old", clean_start=True)
        assert write_back(b.api, "/connectors/mqtt:old")["clean_start"] is True
        assert misses_a_message(up, b, b.stop)


@pytest.mark.parametrize("conf", [two_way, inbound])
def test_a_filter_that_leaves_the_settings_leaves_the_default_session(conf):
    with Upstream() as up, DataPath(conf(up, "proto_ver = v5")) as b, mqtt(up.port, "plc") as plc, historian(b, "plant/#") as reader:
        b.await_connected("mqtt:old", "sources")
        b.write_conf(b.conf_file.read_text().replace('topic = "plant/#"', 'topic = "plant/kept"'))
        ok(b, "conf", "reload")
        b.await_connected("mqtt:old", "sources")
        for name in ("removed", "kept"):
            plc.publish(f"plant/{name}", name, qos=1)
        assert payloads_until(reader, "kept") == {"kept"}


@pytest.mark.slow
@pytest.mark.parametrize("end", ["kill9", "stop"])
@pytest.mark.parametrize("settings", VERSIONS)
def test_three_nodes_miss_nothing_when_each_restarts(settings, end):
    with Upstream("log_type all") as up, mqtt(up.port, "plc", keepalive=0) as plc:
        cluster = Cluster(3, "durable.shards = 1\n" + two_way(up, settings), timeout_scale=1)
        with cluster as nodes:
            eventually(up.subscribers)
            historian(nodes[0], "plant/#").disconnect()
            write_back(Api(nodes[0]).login(), "/connectors/mqtt:old")
            sent = []

            def publish_until(step):
                def publish():
                    sent.append(str(len(sent)))
                    plc.publish("plant/value", sent[-1], qos=1)
                    return step.done()

                eventually(publish)
                step.result()

            for node in nodes:
                publish_until(cluster.threads.submit(getattr(node, end)))
                publish_until(cluster.threads.submit(node.start))
            with historian(nodes[0]) as reader:
                assert payloads_until(reader, sent[-1]) == set(sent)
            assert not any("source_session_lost" in node.log_text() for node in nodes)


@pytest.mark.parametrize("refusals, expected", [(1, [False, True, False]), (2, [False, True, False, True])])
def test_a_clean_session_is_used_only_if_the_server_keeps_refusing_a_persistent_one(refusals, expected):
    with ScriptedServer() as up, DataPath(two_way(up, "bridge_mode = true")) as b:
        clean_starts, bridge_id = [], None
        while len(clean_starts) < len(expected):
            connection = up.accept()
            is_clean = bool(connection.connect[7] & 2)
            if connection.connect[10:] == bridge_id or not is_clean:    # not the connector's own check
                bridge_id = connection.connect[10:]
                clean_starts.append(is_clean)
            connection.sock.sendall(bytes([0x20, 2, 0, 0 if is_clean or clean_starts.count(False) > refusals else 2]))
        assert clean_starts == expected and connection.read()[0] == 8    # SUBSCRIBE
        b.barrier()
        assert ("mqtt_session_refused" in b.log_text()) == expected[-1]


def lost_sessions(b):
    return [alarm["details"] for alarm in b.api.get("/alarms", activated="true").json["data"] if alarm["name"] == "source_session_lost/old"]


@pytest.mark.parametrize("conf, settings, has_session", [(two_way, "proto_ver = v5", True), (inbound, "clean_start = false", True), (inbound, "clean_start = true", False)])
def test_a_lost_session_raises_an_alarm_with_its_period(conf, settings, has_session):
    began_ms = time.time() * 1000
    with Upstream("log_type all") as up, DataPath(conf(up, settings)) as b:
        b.await_connected("mqtt:old", "sources")
        b.stop()
        b.start().await_connected("mqtt:old", "sources")
        assert lost_sessions(b) == []
        b.kill9()
        lost_ms = time.time() * 1000
        mqtt(up.port, up.subscribers()[-1]).disconnect()
        b.start().await_connected("mqtt:old", "sources")
        assert [began_ms < lost["from_ms"] <= lost_ms <= lost["to_ms"] for lost in lost_sessions(b)] == [True] * has_session


def test_the_session_of_a_running_source_is_missed_and_that_of_a_deleted_one_is_not():
    with Upstream("log_type all") as up, DataPath(inbound(up, "clean_start = false")) as b:
        b.await_connected("mqtt:old", "sources")
        text = b.conf_file.read_text()
        b.write_conf(text.replace("sources.mqtt.old", "# "))
        ok(b, "conf", "reload")
        mqtt(up.port, up.subscribers()[-1]).disconnect()
        b.write_conf(text)
        ok(b, "conf", "reload")
        b.await_connected("mqtt:old", "sources")
        assert lost_sessions(b) == []
        mqtt(up.port, up.subscribers()[-1]).close()
        eventually(lambda: lost_sessions(b))
        b.restart()
        assert "source_session_lost" in b.alarms()["messages_lost"]
        assert len(lost_sessions(b)) == 1
        b.await_connected("mqtt:old", "sources")
        ok(b, "alarms", "deactivate", "source_session_lost/old")
        b.restart()
        assert lost_sessions(b) == []


def test_only_a_source_that_receives_messages_renews_the_record_of_its_session():
    def records():
        return sum(file.read_bytes().count(b"mqtt-session") for file in (b.data_dir / "store" / "log").glob("*.log"))

    def relay_after_a_pause():
        b.advance_clock(700)
        for payload in ("first", "second"):    # the source decides about its record between the two
            plc.publish("plant/value", payload, qos=1)
            payloads_until(reader, payload)

    with Upstream() as up, DataPath(inbound(up, "clean_start = false, keepalive = 2h, pool_size = 1")) as b:
        b.await_connected("mqtt:old", "sources")
        before = eventually(records)
        with mqtt(up.port, "plc") as plc, mqtt(b.port(), "reader", "plant/#", keepalive=0) as reader:
            relay_after_a_pause()
            assert records() == before
            relay_after_a_pause()
            eventually(lambda: records() > before)


@pytest.mark.slow
def test_the_period_of_a_lost_session_lasts_until_the_subscription_is_accepted():
    def allow_wildcards(value):
        write_back(Api(up).login(), "/configs/mqtt", wildcard_subscription=value)

    with Broker("profile = secure, dashboard.default_password = public") as up, \
            DataPath(inbound(SimpleNamespace(port=up.port()), "clean_start = false, pool_size = 1")) as b:
        b.await_connected("mqtt:old", "sources")
        allow_wildcards(False)
        ok(up, "clients", "kick", Api(up).login().get("/subscriptions").json["data"][0]["clientid"])
        eventually(lambda: "mqtt_subscription_refused" in b.log_text())
        refused_ms = int(time.time() * 1000)
        assert "until it has subscribed again" in b.alarms()["source_session_lost/old"]
        allow_wildcards(True)
        eventually(lambda: [lost["subscribed"] for lost in lost_sessions(b)] == [True], 60)
        assert lost_sessions(b)[0]["to_ms"] >= refused_ms


@pytest.mark.parametrize("version", ["v4", "v5"])
def test_a_source_with_a_new_login_names_the_session_to_delete(version):
    with Broker(SECURE) as cloud:
        for user in ("old", "new"):
            ok(cloud, "admit", user, "--topic", "plant/#", "--password", "change-me")
        with DataPath(inbound(SimpleNamespace(port=cloud.port()), f"proto_ver = {version}, username = old, password = change-me")) as b:
            b.await_connected("mqtt:old", "sources")
            b.conf_file.write_text(b.conf_file.read_text().replace("username = old", "username = new"))
            ok(b, "conf", "reload")
            api = Api(b).login()
            advice = eventually(lambda: re.search(r"`ctl (clients kick \S+)`", api.get("/sources/mqtt:old").text))
            ok(cloud, *advice[1].split())
            b.await_connected("mqtt:old", "sources")
