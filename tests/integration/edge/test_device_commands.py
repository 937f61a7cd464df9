"""Commands for devices: who may send them, what is written, and that none is executed twice."""
import json
import os
import shutil
import signal
import time
from types import SimpleNamespace

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok, run
from support.nodes.devices import USERS, Watcher, command, driver_pids, login, resend, send_and_hang_up
from support.nodes.edge import Edge, mqtt
from support.nodes.federation_peers import Site, accepting, client
from support.servers.authority import Authority
from support.servers.modbus import Relay, mbpoll, serial_cable, server, tcp_server
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("device_commands")]

TOPIC = "plant/basel/press"
CMD, ANSWERS = f"{TOPIC}/cmd", f"{TOPIC}/cmd_resp"


def device(relay, writers, prefix=""):
    return f"""{prefix}devices.press {{
      driver = modbus, topic = "{TOPIC}", tcp = "127.0.0.1:{relay.port}", timeout = 30s, period = 1h, writers = [{writers}]
      tags.speed {{ address = 0, writable = true, min = 0, max = 3000 }}
      tags.scaled {{ address = 1, writable = true, scale = 0.1 }}
      tags.real {{ address = 2, type = f32, byte_order = CDAB, writable = true }}
      tags.big {{ address = 4, type = u64, writable = true }}
      tags.name {{ address = 8, type = string, length = 4, writable = true }}
      tags.flag {{ address = 10, bit = 3, writable = true }}
      tags.coil {{ address = 0, table = coil, writable = true }}
      tags.absent {{ address = 999, writable = true }}
      tags.fixed.address = 11
    }}\n"""


@pytest.fixture(scope="module")
def port():
    with tcp_server([0] * 10 + [0x8001, 0]) as port:
        yield port


@pytest.fixture
def relay(port):
    with Relay(port) as relay:
        yield relay


def session(broker, username="scada", **how):
    """send(payload) returns the answer."""
    c = login(broker, username, ANSWERS, username, **how)
    watcher = Watcher(c)

    def send(payload, **options):
        c.publish(CMD, payload, 1, **options)
        return watcher.next(ANSWERS)
    return SimpleNamespace(client=c, watcher=watcher, send=send)


def test_writes_are_checked_executed_once_and_audited(port, relay):
    with Broker(USERS + "node.workers = 2\nlog.audit.enable = true\n" + device(relay, 'scada, "link:cloud"')) as broker:
        scada = session(broker, version=4)
        good = {"speed": 2800, "scaled": 28.06, "real": 12.56, "big": 2**64 - 2, "name": "abc", "flag": True, "coil": True}
        for tag, value in good.items():
            assert scada.send(command(tag, tag, value)) == {"id": tag, "result": "ok"}
        assert mbpoll(port, 0, "-t", "4:hex", "-c", 11) == "0x0AF0 0x0119 0xF5C3 0x4148 0xFFFF 0xFFFF 0xFFFF 0xFFFE 0x6162 0x6300 0x8009".split()
        assert mbpoll(port, 0, "-t", "0") == ["1"]
        assert scada.send(command("f", "absent", 1))["result"] == "failed"
        writes = len(relay.writes())

        refusals = [("speed", 3001, 60, "out_of_range"), ("speed", "9999", 60, "invalid"), ("speed", 1.5, 60, "invalid"), ("big", -1, 60, "out_of_range"),
                    ("big", 2**64, 60, "out_of_range"), ("name", "abcde", 60, "out_of_range"), ("fixed", 1, 60, "not_writable"),
                    ("nothing", 1, 60, "invalid"), ("speed", 1, -1, "expired")]
        for n, (tag, value, seconds, result) in enumerate(refusals):
            assert scada.send(command(f"r{n}", tag, value, seconds)) == {"id": f"r{n}", "result": result}
        assert scada.send(b'{"id":"no-exp","tag":"speed","value":1}')["result"] == "invalid"
        assert scada.send(command("kept", "speed", 1), retain=True)["result"] == "invalid"
        assert scada.send(b"[") == {"id": None, "result": "invalid"}
        assert [scada.send(command(name, "speed", 5))["result"] for name in ("speed", "r0")] == ["ok", "out_of_range"]

        for name in ("guest", "link:cloud"):
            login(broker, name, username=name).publish(CMD, command("x", "speed", 6), 1)
            assert scada.watcher.next(ANSWERS) == {"id": "x", "result": "denied"}
        mqtt(broker.port("tcp:open"), "unproved", username="scada").publish(CMD, command("x", "speed", 6), 1)
        assert scada.watcher.next(ANSWERS) == {"id": "x", "result": "denied"}
        assert Api(broker).login().post("/publish", {"topic": CMD, "payload": command("x", "speed", 6).decode()}).status == 200
        assert scada.watcher.next(ANSWERS) == {"id": "x", "result": "denied"}
        assert len(relay.writes()) == writes

        asker = login(broker, "asker", "replies/1")
        asker.publish(CMD, command("x", "speed", 7), 2, properties=[("response_topic", "replies/1"), ("correlation_data", b"c")])
        reply = asker.message()
        assert (json.loads(reply.payload), reply.qos, dict(reply.properties)["correlation_data"]) == ({"id": "x", "result": "ok"}, 2, b"c")

        records = [r for r in Api(broker).login().get("/audit", limit=100).json["data"] if r["operation_type"] == "devices"]
        assert [(r["source"], r["command"]["value"], r["command"]["result"]) for r in records[:3]] == [
            ("scada", 7, "ok"), ("(rest)", 6, "denied"), ("scada", 6, "denied")]
        assert len(records) == len(good) + len(refusals) + 11


def test_a_write_without_an_answer_is_unknown_and_never_repeated(relay):
    relay.mutes = lambda request: request.function > 4
    with Broker(USERS + device(relay, "scada")) as broker:
        scada = session(broker)
        for _ in range(2):
            scada.client.publish(CMD, command("a", "speed", 1), 1)
        eventually(relay.writes)
        os.kill(driver_pids(broker)[0], signal.SIGKILL)
        assert [scada.watcher.next(ANSWERS) for _ in range(2)] == [{"id": "a", "result": "unknown"}] * 2

        api = Api(broker).login()
        eventually(lambda: api.get("/devices/press").json["state"] == "online")
        relay.mutes = lambda request: False
        assert scada.send(command("done", "speed", 2))["result"] == "ok"
        relay.mutes = lambda request: request.function > 4
        login(broker, "durable", ANSWERS, clean=False, properties={"session_expiry_interval": 600}).disconnect()
        scada.client.publish(CMD, command("b", "speed", 3), 1)
        eventually(lambda: len(relay.writes()) == 3)
        broker.kill9()
        relay.mutes = lambda request: False
        broker.start()
        durable = Watcher(login(broker, "durable", clean=False, properties={"session_expiry_interval": 600}))
        assert durable.next(ANSWERS) == {"id": "b", "result": "unknown"}
        scada = session(broker)
        assert [scada.send(command(name, "speed", 4))["result"] for name in ("a", "done", "b", "new")] == ["unknown", "ok", "unknown", "ok"]
        assert [request.count for request in relay.writes()] == [1, 2, 3, 4]    # of a single register, that is the value


def test_a_resent_qos_2_command_is_not_executed_after_its_first_copy_was_denied(relay):
    with Broker(USERS + device(relay, "scada")) as broker:
        scada, first, second = session(broker), command("a", "speed", 1), command("b", "speed", 2)
        send_and_hang_up(broker, "guest", CMD, first)
        assert scada.watcher.next(ANSWERS) == {"id": "a", "result": "denied"}
        broker.change("writers = [scada]", "writers = [scada, guest]")
        eventually(lambda: " reloaded " in broker.log_text())
        broker.barrier()
        resend(broker, "guest", CMD, first)
        assert scada.watcher.next(ANSWERS) == {"id": "a", "result": "failed"}

        send_and_hang_up(broker, "guest", CMD, second)
        resend(broker, "guest", CMD, second)
        assert scada.watcher.next(ANSWERS) == {"id": "b", "result": "ok"}
        assert scada.send(command("c", "speed", 3)) == {"id": "c", "result": "ok"}
        assert [request.count for request in relay.writes()] == [2, 3]


def test_a_denied_command_does_not_make_that_of_another_client_a_resend(relay):
    with Broker(USERS + device(relay, "scada")) as broker:
        scada, payload = session(broker), command("a", "speed", 1)
        send_and_hang_up(broker, "guest", CMD, payload)
        assert scada.watcher.next(ANSWERS) == {"id": "a", "result": "denied"}
        login(broker, "other").publish(CMD, payload, 2, packet_id=7, dup=True)    # its first copy has not arrived
        assert scada.watcher.next(ANSWERS) == {"id": "a", "result": "ok"}


def test_a_resent_qos_2_command_is_stored_and_answered_if_only_its_receipt_is_known(relay):
    """A session can outlive the node that had the first copy. Here, another message leaves the unconfirmed receipt."""
    with Broker(USERS + device(relay, "scada")) as broker:
        scada = session(broker)
        send_and_hang_up(broker, "scada", "other", b"")
        resend(broker, "scada", CMD, command("a", "speed", 1))
        result = scada.watcher.next(ANSWERS)["result"]    # it is a new command if the session has left memory meanwhile
        assert [scada.send(command(name, "speed", 2))["result"] for name in "ab"] == [result, "ok"]
        assert [request.count for request in relay.writes()] == {"failed": [2], "ok": [1, 2]}[result]


def test_a_denied_resend_leaves_no_receipt_that_would_drop_a_later_message(relay):
    with Broker(USERS + "durable.shards = 4\n" + device(relay, "scada, guest")) as broker:
        payload = command("a", "speed", 1)
        with login(broker, "sender", username="guest", version=4, clean=False) as sender:
            sender.publish(CMD, payload, 2, packet_id=7, finish=False)
        broker.stop()
        broker.write_conf(broker.conf_file.read_text().replace("scada, guest", "scada"))
        broker.start()
        reader = login(broker, "reader", f"{TOPIC}/note", version=4, clean=False)
        sender = login(broker, "sender", username="guest", version=4, clean=False)
        sender.publish(CMD, payload, 2, packet_id=7, dup=True)
        for packet_id in (7, 8):
            sender.publish(f"{TOPIC}/note", str(packet_id), 2, packet_id=packet_id)
        assert reader.message().payload == b"7"


def test_a_command_that_a_backup_lacks_is_not_executed_again(relay, tmp_path):
    with Broker(USERS + device(relay, "scada")) as broker:
        ok(broker, "data", "backup", str(tmp_path / "backup"))
        scada, now_ms = session(broker), time.time() * 1000
        earlier = [command("a", "speed", 1, 890), command("dated", "speed", 2, 86400, iat=now_ms + 4000)]
        too_far_ahead = [command("exp", "speed", 9, 86400), command("iat", "speed", 9, iat=now_ms + 500_000)]
        assert [scada.send(payload)["result"] for payload in earlier + too_far_ahead] == ["ok", "ok", "invalid", "invalid"]
        broker.stop()
        shutil.rmtree(broker.data_dir / "store")
        assert run("restore", tmp_path / "backup", "--data", broker.data_dir).returncode == 0
        broker.start()
        scada = session(broker)
        reasons = login(broker, "reasons", ANSWERS)
        new = [command("b", "speed", 3, 900), command("c", "speed", 4, 60, iat=time.time() * 1000 + 5000)]
        assert [scada.send(payload)["result"] for payload in earlier + new] == ["unknown", "unknown", "ok", "ok"]
        assert "restored from a backup" in str(reasons.message().properties)
        assert [request.count for request in relay.writes()] == [1, 2, 3, 4]


def test_new_commands_run_at_once_after_a_planned_move(relay, tmp_path):
    with Broker(USERS + device(relay, "scada")) as broker:
        first = command("a", "speed", 1)
        assert session(broker).send(first)["result"] == "ok"
        ok(broker, "data", "backup", str(tmp_path / "backup"))
        broker.stop()
        shutil.rmtree(broker.data_dir / "store")
        assert run("restore", tmp_path / "backup", "--data", broker.data_dir, "--deliver-commands").returncode == 0
        broker.start()
        scada = session(broker)
        assert [scada.send(payload)["result"] for payload in (first, command("b", "speed", 2, 120))] == ["ok", "ok"]
        assert [request.count for request in relay.writes()] == [1, 2]


def test_a_write_stays_within_a_loop(relay):
    loop = "devices.press.tags.valve { address = 11, writable = true, loop { raw_4ma = 4000, raw_20ma = 20000, low = 0, high = 16 } }"
    with Broker(USERS + device(relay, "scada") + loop) as broker:
        scada = session(broker)
        assert [scada.send(command(str(n), "valve", n))["result"] for n in (-3, 18, 16)] == ["out_of_range", "out_of_range", "ok"]
        assert [request.count for request in relay.writes()] == [20000]


def test_rounding_stays_within_min_and_max(relay):
    cases = [("scale = 0.1, max = 2.37", 2.37), ("scale = 0.1, max = 2.4", 2.4), ("scale = 10, min = 14", 14),
             ("scale = -10, offset = 100, min = 44", 44), ("scale = 10, min = 12, max = 18", 15)]
    tags = "".join(f"devices.press.tags.t{n} {{ address = 11, writable = true, {keys} }}\n" for n, (keys, _) in enumerate(cases))
    with Broker(USERS + device(relay, "scada") + tags) as broker:
        scada = session(broker)
        assert [scada.send(command(f"t{n}", f"t{n}", value))["result"] for n, (_, value) in enumerate(cases)] == ["ok"] * 4 + ["out_of_range"]
        assert [request.count for request in relay.writes()] == [23, 24, 2, 5]


@pytest.mark.parametrize("setting, values", [("", [9]), ("mainspring.log.audit.enable = false\n", [])])
def test_the_edge_audits_commands_by_default(relay, setting, values):
    conf = 'listeners.tcp.bind = "127.0.0.1:0"\nlog { to = [console] }\nauth { allow_anonymous = false, password { scada: pw } }\n'
    with Edge(conf + setting + device(relay, "scada", "mainspring.")) as edge:
        assert session(edge).send(command("a", "speed", 9))["result"] == "ok"
        records = [json.loads(line) for file in edge.data_dir.glob("log/audit.log") for line in file.read_text().splitlines()]
        assert [record["command"]["value"] for record in records if "command" in record] == values


def test_a_writer_needs_the_acl_too(relay, tmp_path):
    (tmp_path / "acl.conf").write_text(f'{{deny, {{username, "guest"}}, publish, ["{CMD}"]}}.\n{{allow, all}}.\n')
    acl = f'authorization.sources = [{{ type = file, path = "{tmp_path}/acl.conf" }}]\n'
    with Broker(USERS + acl + device(relay, "scada, guest")) as broker:
        scada = session(broker)
        login(broker, "guest", username="guest", version=4).publish(CMD, command("a", "speed", 1), 1)
        assert scada.send(command("b", "speed", 2)) == {"id": "b", "result": "ok"}
        assert [request.count for request in relay.writes()] == [2]


def test_a_command_from_the_cloud_crosses_an_outage_once(relay, tmp_path):
    authority = Authority(tmp_path, "sites")
    topics = f'up = [{{ topic = "{ANSWERS}" }}], down = [{{ topic = "{CMD}" }}]'
    with Broker(accepting(authority)) as cloud, Site(authority, "basel", cloud, topics, device(relay, '"link:cloud"')) as site:
        mes = client(cloud, "mes", ANSWERS)
        site.connect()
        site.cut()
        for payload in (command("late", "speed", 1, 0), command("a", "speed", 2), command("a", "speed", 2)):
            mes.publish(CMD, payload, 1)
        site.connect()
        watcher = Watcher(mes)
        assert sorted(tuple(watcher.next(ANSWERS).values()) for _ in range(3)) == [("a", "ok"), ("a", "ok"), ("late", "expired")]
        assert [request.count for request in relay.writes()] == [2]


def test_a_command_over_a_bridge_is_from_that_link(relay):
    with Upstream() as upstream, mqtt(upstream.port, "mes", ANSWERS) as mes:
        bridge = f"""bridges.mqtt.hq {{ server = "mqtt-tcp://127.0.0.1:{upstream.port}", proto_ver = 4, clientid = edge
            forwards = [{{ local_topic = "{ANSWERS}", remote_topic = "" }}]
            subscription = [{{ remote_topic = "{CMD}", local_topic = "", qos = 1 }}] }}\n"""
        with Edge('listeners.tcp.bind = "127.0.0.1:0"\nlog { to = [console] }\n' + bridge + device(relay, '"link:hq"', "mainspring.")):
            eventually(lambda: mes.publish(CMD, command("a", "speed", 9), 1) and relay.writes())    # until the bridge has subscribed
            assert Watcher(mes).next(ANSWERS) == {"id": "a", "result": "ok"}
        assert [request.count for request in relay.writes()] == [9]


def test_a_denied_command_does_not_return_through_a_bridge(relay):
    with Upstream() as upstream, mqtt(upstream.port, "mes", CMD) as mes:
        bridges = f"""bridges.mqtt.up {{ server = "mqtt-tcp://127.0.0.1:{upstream.port}", proto_ver = 5, clientid = up
              forwards = [{{ local_topic = "{CMD}", remote_topic = "", qos = 1 }}] }}
            bridges.mqtt.down {{ server = "mqtt-tcp://127.0.0.1:{upstream.port}", proto_ver = 5, clientid = down
              subscription = [{{ remote_topic = "{CMD}", local_topic = "", qos = 1 }}] }}\n"""
        with Edge('listeners.tcp.bind = "127.0.0.1:0"\nlog { to = [console] }\n' + bridges + device(relay, '"link:down"', "mainspring.")) as edge:
            answers, anybody = Watcher(mqtt(edge.port(), "answers", ANSWERS)), mqtt(edge.port(), "anybody")
            eventually(lambda: mes.publish(CMD, command("first", "speed", 1), 1) and relay.writes())    # until the bridge has subscribed
            anybody.publish(CMD, command("forged", "speed", 2), 1)
            assert answers.until(ANSWERS, id="forged")["result"] == "denied"
            mes.publish(CMD, command("last", "speed", 3), 1)
            assert answers.until(ANSWERS, id="last")["result"] == "ok"
        assert [request.count for request in relay.writes()] == [1, 3]


@pytest.mark.parametrize("version", [4, 5])
def test_a_denied_command_is_answered_but_reaches_nobody(relay, version):
    rule = f"""rule_engine.rules.copy {{ sql = "SELECT payload FROM \\"{CMD}\\""
      actions = [{{ function = republish, args {{ topic = copies, qos = 1, payload = "${{payload}}" }} }}] }}\n"""
    lasting = {"clean": False, "properties": {"session_expiry_interval": 600}}
    with Broker(USERS + rule + device(relay, "scada")) as broker:
        scada, live, copies = session(broker), login(broker, "live", CMD), login(broker, "copies", "copies")
        login(broker, "away", CMD, **lasting).disconnect()
        guest = login(broker, "guest", username="guest", version=version, clean=False)
        ways = [(CMD, 0, False), (CMD, 1, False), (CMD, 2, False), (CMD, 1, True), (f"$delayed/1/{CMD}", 1, False)]
        for n, (topic, qos, retain) in enumerate(ways):
            guest.publish(topic, command(f"d{n}", "speed", 1), qos, retain=retain)
            assert scada.watcher.next(ANSWERS) == {"id": f"d{n}", "result": "denied"}
        login(broker, "dying", username="guest", will={"topic": CMD, "payload": command("will", "speed", 1), "qos": 1}).close()
        assert scada.watcher.next(ANSWERS) == {"id": "will", "result": "denied"}

        late = login(broker, "late", CMD)
        assert scada.send(command("allowed", "speed", 2))["result"] == "ok"
        for reader in (live, copies, late, login(broker, "away", **lasting)):
            assert json.loads(reader.message().payload)["id"] == "allowed"


@pytest.mark.parametrize("echoes", [True, False])
def test_the_echo_of_a_serial_adapter_is_no_answer(echoes):
    """The echo of a read from register 768 has the form of an answer, and that of a write is the same as its confirmation."""
    with serial_cable(echoes) as (ours, theirs), server(theirs, list(range(800))), Broker(USERS + f"""devices.press {{
            driver = modbus, topic = "{TOPIC}", rtu {{ device = "{ours}", parity = none }}, period = 1s, writers = [scada]
            tags.high {{ address = 768, writable = true }}, tags.absent {{ address = 999, writable = true }} }}""") as broker:
        eventually(lambda: "Tag(high, value=768," in ok(broker, "devices", "list", "press"))
        with login(broker, "scada", ANSWERS) as scada:
            for tag, result in (("absent", "failed"), ("high", "ok")):
                scada.publish(CMD, command(tag, tag, 5), 1)
                answer = scada.message()
                assert json.loads(answer.payload) == {"id": tag, "result": result}
                assert answer.all("user_property") == ([("reason", "the device answered with exception 2")] if result == "failed" else [])
