"""An import adds, and never replaces newer state by older."""
import base64
import json
import os
import random
import time

import pytest

from support.emqx import archives
from support.emqx.archives import retained
from support.mqtt.durable_steps import KEPT, come, send
from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api, basic, quoted
from support.nodes.broker import SECURE, Broker, certificates, not_in_static_file
from support.nodes.copies import check_pending_work, leave_pending_work, messages_until_marker
from support.nodes.ctl import ok, refused, run
from support.nodes.login import code

USERS = "/authentication/password_based:built_in_database/users"
BUILT_IN = {"mechanism": "password_based", "backend": "built_in_database"}
JWT = {"mechanism": "jwt", "use_jwks": False, "algorithm": "hmac-based", "secret": "s" * 32}


def test_a_backup_leaves_the_authenticators_and_rules_that_were_added_since(tmp_path):
    with Broker() as b:
        api = Api(b).login()
        assert api.post("/rules", {"id": "first", "sql": 'SELECT * FROM "a"'}).status == 201
        assert api.post("/authentication", JWT).status == 200
        ok(b, "data", "export", tmp_path / "export")
        assert api.post("/authentication", BUILT_IN).status == 200
        assert api.post("/rules", {"id": "second", "sql": 'SELECT * FROM "b"'}).status == 201
        assert api.delete("/rules/first").status == 204
        ok(b, "data", "import", tmp_path / "export")
        assert {rule["id"] for rule in api.get("/rules").json["data"]} == {"first", "second"}
        assert [a["mechanism"] for a in api.get("/authentication").json] == ["jwt", "password_based"]
        assert code(b, "anybody", "any") != 0


def imported(b, path, *options):
    return json.loads(ok(b, "data", "import", *options, path, "--json"))


def named(report, which):
    return {name for note in report[which].values() for name in note["examples"]}


def done(answer):
    assert answer.status < 300, answer.text
    return answer


def retained_value(api, topic):
    answer = api.get("/mqtt/retainer/message/" + quoted(topic))
    return base64.b64decode(answer.json["payload"]) if answer.status == 200 else None


def test_a_backup_repeats_no_published_delayed_message_and_warns_of_a_key_that_returns(tmp_path):
    export = tmp_path / "export"
    with Broker() as b, come(b, "reader") as reader:
        api = Api(b).login()
        reader.subscribe("p/d", 1)
        done(api.post("/api_key", {"name": "revoked", "enable": True}))
        send(b, "$delayed/120/p/d", [b"command"])
        ok(b, "data", "export", export)
        done(api.delete("/api_key/revoked"))
        b.advance_clock(121)
        assert reader.message().payload == b"command"
        report = imported(b, export)
        assert report["counts"]["delayed_messages"]["added"] == 0 and "p/d" in named(report, "kept")
        assert "after the export:\n  api_keys:\n    revoked\n" in report["text"]
        assert imported(b, export, "--overwrite")["counts"]["delayed_messages"]["added"] == 1
    with Broker() as other:
        other.advance_clock(121)
        assert imported(other, export)["counts"]["delayed_messages"]["added"] == 1


def test_a_backup_replaces_newer_values_only_on_request(tmp_path):
    export = tmp_path / "export"
    with Broker() as b:
        api = Api(b).login()

        def set_all(number):
            done(api.put("/rules/r", {"sql": f'SELECT * FROM "{number}"'}))
            done(api.put("/configs/mqtt", {"max_inflight": number}))
            done(api.put(USERS + "/u", {"password": f"pw{number}"}))
            done(api.post("/publish", {"topic": "set", "payload": str(number), "qos": 1, "retain": True}))
            ok(b, "admins", "passwd", "admin", f"Admin-pw-{number}")
            api.authorization = Api(b).login("admin", f"Admin-pw-{number}").authorization
            api.delete("/api_key/ci")
            key = done(api.post("/api_key", {"name": "ci"})).json
            return Api(b, basic(key["api_key"], key["api_secret"]))

        def check_all(number, key, other_key):
            assert (key.get("/rules/r").json["sql"], other_key.get("/rules/r").status) == (f'SELECT * FROM "{number}"', 401)
            assert (key.get("/configs/mqtt").json["max_inflight"], retained_value(key, "set")) == (number, b"%d" % number)
            assert code(b, "u", f"pw{number}") == 0 and Api(b).login("admin", f"Admin-pw-{number}")

        done(api.post("/authentication", BUILT_IN))
        done(api.post(USERS, {"user_id": "u", "password": "first"}))
        done(api.post("/rules", {"id": "r", "sql": 'SELECT * FROM "a"'}))
        old_key = set_all(1)
        ok(b, "data", "export", export)
        new_key = set_all(2)
        plan = imported(b, export, "--dry-run", "--overwrite")
        assert named(plan, "replaced") == {"u", "admin", "ci", "set"} and plan["settings"]["mqtt.max_inflight"] == "1"
        assert named(imported(b, export), "kept") == {"u", "admin", "ci", "set", "mqtt.max_inflight", "rule_engine.rules.r"}
        check_all(2, new_key, old_key)
        imported(b, export, "--overwrite")
        check_all(1, old_key, new_key)


def test_a_restored_authenticator_does_not_overtake_a_newer_one(tmp_path):
    with Broker() as b:
        api = Api(b).login()
        done(api.post("/authentication", JWT))
        done(api.post("/authentication", BUILT_IN))
        ok(b, "data", "export", tmp_path / "export")
        done(api.delete("/authentication/jwt"))
        done(api.post("/authentication", {"mechanism": "cinfo", "checks": [{"is_match": "str_eq(username, 'x')", "result": "deny"}]}))
        done(api.put("/authentication/cinfo/position/front"))
        imported(b, tmp_path / "export")
        assert [a["mechanism"] for a in api.get("/authentication").json] == ["cinfo", "jwt", "password_based"]


def test_a_key_of_the_bootstrap_file_stays_disabled_in_a_new_cluster(tmp_path):
    (tmp_path / "keys").write_text("ci:secret\n")
    conf = f'api_key.bootstrap_file = "{tmp_path}/keys"'
    with Broker(conf) as old, Broker(conf) as new:
        done(Api(old).login().put("/api_key/from_bootstrap_file_ci", {"enable": False}))
        ok(old, "data", "export", tmp_path / "export")
        imported(new, tmp_path / "export")
        assert Api(new, basic("ci", "secret")).get("/rules").status == 401


def test_a_later_export_of_emqx_brings_only_what_is_different_and_newer(tmp_path):
    not_in_static_file("import of EMQX archives")
    now = time.time()

    def export(name, written_s, value):
        rows = [retained(topic, b"100", published_s=now - 900) for topic in (b"same", b"cleared")]
        rows += [retained(topic, value, published_s=written_s - 1) for topic in (b"there", b"both")]
        rules = {"there": {"sql": f'SELECT * FROM "{value.decode()}"'}, "off": {"sql": 'SELECT * FROM "t"', "enable": True}}
        return archives.write(tmp_path / name, json.dumps({"rule_engine": {"rules": rules}}), written_s=written_s, emqx_retainer_message=rows,
                              emqx_banned=[(("clientid", b"lifted"), b"", b"", 1, "infinity")])

    first, second = export("first", now - 600, b"100"), export("second", now - 300, b"80")
    with Broker() as b:
        imported(b, first)
        api = Api(b).login()
        send(b, "both", [b"60"], retain=True)
        send(b, "cleared", [b""], retain=True)
        done(api.put("/rules/off", {"enable": False}))
        done(api.delete("/banned/clientid/lifted"))
        api = Api(b.restart()).login()
        with come(b, "device", properties=()) as device:
            device.subscribe("#", 1, retain_handling=2)
            assert named(imported(b, second), "kept") == {"both", "cleared", "lifted", "rule_engine.rules.off"}
            imported(b, first)
            send(b, "there", [b"marker"])
            assert messages_until_marker(device) == [b"80"]
        assert [retained_value(api, topic) for topic in ("same", "cleared", "there", "both")] == [b"100", None, b"80", b"60"]
        assert (api.get("/rules/there").json["from"], api.get("/rules/off").json["enable"], api.get("/banned").json["data"]) == (["80"], False, [])


def test_an_import_closes_no_listener_in_use_and_warns_of_memory_storage(tmp_path):
    not_in_static_file("import of EMQX archives")
    settings = "listeners.tcp.default.enable = false\nretainer.backend.storage_type = ram\n"
    archive, b = archives.write(tmp_path / "a", settings), Broker()
    b.write_conf(b.conf_file.read_text().replace("listeners.tcp.default.enable = true\n", ""))
    with b:
        assert named(imported(b, archive, "--dry-run"), "changed") == {"listeners.tcp.default.enable", "retainer.backend.storage_type", "settings"}
        with come(b, "device") as device:
            assert "--leave-out listeners.tcp.default.enable " in refused(b, "data", "import", archive)
            assert "a restart erases all retained" in ok(b, "data", "import", "--leave-out", "listeners.tcp.default.enable", archive)
            assert device.publish("t", b"", 1).code < 0x80 and code(b) == 0
    (tmp_path / "emqx.conf").write_text(settings)
    assert "a restart erases all retained" in run("migrate", "--from", "emqx", tmp_path).stdout


def test_a_setting_of_emqx_that_the_file_overrules_is_not_stored(tmp_path):
    not_in_static_file("import of EMQX archives")
    archive = archives.write(tmp_path / "a", "retainer.backend { storage_type = ram, max_retained_messages = 77 }\n")
    with Broker("profile = secure, retainer.backend.storage_type = disc") as b:
        assert "retainer.backend.storage_type" in ok(b, "data", "import", archive)
        assert "hidden_setting" not in ok(b, "alarms", "list")
        assert "max_retained_messages = 77" in ok(b, "conf", "show", "retainer")


COLLECTIONS = "streams.enable = true\nmq.enable = true\nmqtt.exclusive_subscription = true\n"
# What a SUBSCRIBE or CONNECT would meet. None of it may alter a restored session.
OBSTACLES = """
durable.shards = 3
rewrite = [{ action = subscribe, source_topic = "t/#", re = "^t/(.+)$", dest_topic = "t/again/$1" }]
auto_subscribe.topics = [{ topic = automatic }]
mqtt { max_subscriptions = 1, max_qos_allowed = 1, use_username_as_clientid = true, max_session_expiry_interval = 1s }
rule_engine.rules.events.sql = "SELECT * FROM \\"$events/client_connected\\", \\"$events/client_disconnected\\", \\"$events/session_subscribed\\""
"""


def test_an_imported_session_reads_its_stream(tmp_path):
    with Broker(COLLECTIONS) as old, Broker(COLLECTIONS) as new:
        done(Api(old).login().post("/streams", {"name": "log", "topic_filter": "t/#", "is_lastvalue": False}))
        with come(old, "reader") as c:
            assert c.subscribe("$stream/log", 1).codes == [1]
            c.disconnect()
        send(old, "t/1", [b"before"])
        ok(old, "data", "export", tmp_path / "export")
        imported(new, tmp_path / "export")
        new.kill9()
        send(new.start(), "t/1", [b"marker"])
        with come(new, "reader", present=True) as c:
            assert messages_until_marker(c) == [b"before"]


LOGIN = {"username": "plant", "password": "pw"}


def admit(b, *others):
    """come() logs in from now on."""
    for name in (LOGIN["username"], *others):
        ok(b, "admit", name, "--topic", "#", "--password", LOGIN["password"])
    b.default_login = LOGIN


def test_pending_work_of_logins_is_done_after_an_import(tmp_path):
    with Broker(SECURE) as old:
        admit(old, "other")
        packet_ids = leave_pending_work(old, old.barrier)
        ok(old, "data", "export", tmp_path / "export")
    with Broker(SECURE) as new:
        assert "delayed messages: 1, pending wills: 1" in ok(new, "data", "import", tmp_path / "export")
        new.default_login = LOGIN
        with Client(new.port()) as c:
            assert c.connect("device", clean=False, properties=KEPT, **LOGIN | {"username": "other"}).code == 0x87
        check_pending_work(new, packet_ids)


def test_an_import_is_not_held_to_the_packet_rules_of_clients(tmp_path):
    will = {"topic": "gone", "payload": bytes(5000), "qos": 1, "properties": [("will_delay_interval", 1800)]}
    with Broker("mqtt.strict_mode = false") as old:
        come(old, "tab\tin its name", will=will).disconnect(0x04)
        exported = content(old, tmp_path / "export")
    with Broker("mqtt { strict_mode = true, max_packet_size = 1KB }") as new:
        assert "pending wills: 1" in ok(new, "data", "import", tmp_path / "export")
        again = content(new, tmp_path / "again")
    assert [again[key] for key in again if key[0] != "row"] == [exported[key] for key in exported if key[0] != "row"]


def test_a_will_does_not_reach_the_session_of_another_owner(tmp_path):
    """An export has a will without its session if that ends while the file is written."""
    with Broker(SECURE) as b:
        admit(b, "other")
        come(b, "device", will={"topic": "gone", "qos": 1, "properties": [("will_delay_interval", 1800)]}).disconnect(0x04)
        b.barrier()
        ok(b, "data", "export", tmp_path / "whole")
        lines = [line for line in (tmp_path / "whole").open() if not line.startswith('{"session"')]
        (tmp_path / "export").write_text("".join(lines).replace('"sessions":1', '"sessions":0'))
        ok(b, "clients", "kick", "device")
        come(b, "device", present=False, username="other").disconnect()
        assert "pending wills: 0" in ok(b, "data", "import", tmp_path / "export")
        come(b, "device", present=True, username="other").disconnect()


def fill_with_every_kind(b, rng, has_logins):
    api, certs = Api(b).login(), certificates()
    if has_logins:
        admit(b, "u0", "u1")
    for kind in ("stream", "queue"):
        done(api.post(f"/{kind}s", {"name": kind, "topic_filter": "t/#", "is_lastvalue": False}))
    done(api.post("/connectors", {"type": "http", "name": "down", "url": "http://127.0.0.1:1"}))
    done(api.post("/actions", {"type": "http", "name": "down", "connector": "down", "parameters": {}}))
    done(api.put("/lookup_tables/lines", {"key": "id", "rows": [{"id": str(n), "line": rng.randrange(9)} for n in range(3)]}))
    done(api.post("/rules", {"id": "r", "sql": 'SELECT payload FROM "t/#"', "actions": ["http:down"]}))
    leave_pending_work(b, b.barrier)
    for n in range(8):
        version, filters = rng.choice((3, 4, 5, 5)), ["t/#", "t/+/a", "t/1/b", "$share/s/t/2/#", "$stream/stream", "$queue/queue", f"$exclusive/e/{n}"]
        with come(b, f"c{n}", version, **rng.choice(({}, {"username": f"u{n % 2}"}))) as c:
            for topic in [filters[n % len(filters)], *rng.sample(filters, 2)]:
                options = {"no_local": topic[0] != "$" and rng.random() < 0.5, "retain_as_published": rng.random() < 0.5,
                           "retain_handling": rng.randrange(3), "properties": [("subscription_identifier", rng.randrange(1, 99))]}
                assert c.subscribe(topic, rng.randrange(3), **(options if version == 5 else {})).codes[0] < 0x80
            c.disconnect()
    with come(b, "writer", properties=()) as c:
        for n in range(20):
            properties = rng.sample([("content_type", "ä"), ("user_property", ("k", str(n))), ("message_expiry_interval", 9000)], rng.randrange(3))
            c.publish(f"t/{rng.randrange(3)}/{rng.choice('ab')}", rng.randbytes(rng.randrange(1, 300)), rng.choice((1, 2)), retain=n % 3 == 0, properties=properties)
    done(api.post("/banned", {"as": "clientid", "who": "c0"}))
    if not has_logins:
        done(api.post("/authentication", BUILT_IN))
    done(api.post(USERS, {"user_id": "u", "password": str(rng.random())}))
    done(api.post("/authorization/sources", {"type": "built_in_database"}))
    done(api.post("/authorization/sources/built_in_database/rules/all", {"rules": [{"topic": "x", "permission": "deny", "action": "all"}]}))
    done(api.post("/users", {"username": "joe", "password": "secret-123"}))
    done(api.post("/api_key", {"name": "ci"}))
    done(api.post("/certs/global/name/site", {"chain": certs.server_cert.read_text(), "key": certs.server_key.read_text()}))
    done(api.post("/listeners/ssl:site", {"type": "ssl", "bind": "127.0.0.1:0", "ssl_options": {"managed_certs": [{"bundle_name": "site"}]}}))


def content(b, path):
    """An export as { (kind, owner, topic): items in their order }. Of a time that runs on, only its presence counts."""
    b.barrier()
    ok(b, "data", "export", path)
    items, collection = {}, None
    for line in path.read_text().splitlines()[1:-1]:
        [(kind, item)] = json.loads(line).items()
        if kind == "settings":
            item = {"lines": sorted(item.splitlines())}
        if kind == "collection":
            collection = item["fields"]["name"]
        if item.get("topic", "").startswith("$SYS/"):
            continue
        item.update({key: item[key] > 60 for key in ("expiry", "expires_in", "delay", "published_at") if key in item})
        item.get("subscriptions", []).sort(key=lambda s: s["topic"])
        owner = collection if kind.startswith("collection") else item.get("clientid") or item.get("group") or item.get("key") or item.get("record")
        items.setdefault((kind, owner, item.get("topic"), item.get("packet_id")), []).append(item)
    return items


@pytest.mark.parametrize("seed", range(int(os.environ.get("IMPORT_SEEDS", "1"))))
@pytest.mark.parametrize("profile", ["legacy", "secure"])
def test_export_import_and_export_give_the_same_content(tmp_path, profile, seed):
    not_in_static_file("managed certificates")
    conf = (SECURE if profile == "secure" else "mqtt.session_owner = username\n") + COLLECTIONS + f'node.cookie = "{"c" * 40}"\n'
    with Broker(conf) as old:
        fill_with_every_kind(old, random.Random(seed), has_logins=profile == "secure")
        exported = content(old, tmp_path / "export")
    assert {key[0] for key in exported} == {"settings", "row", "action_record", "retained", "collection", "collection_message", "session", "message",
                                            "group_message", "delayed", "will"}
    with Broker(conf + OBSTACLES) as new:
        empty = content(new, tmp_path / "empty")
        plan = imported(new, tmp_path / "export", "--dry-run")
        assert content(new, tmp_path / "dry") == empty and {"c0", "joe", "stream", "site"} <= named(plan, "added")
        report = imported(new, tmp_path / "export")
        assert (report["counts"], report["settings"], report["left_out"]) == (plan["counts"], plan["settings"], {})
        assert content(new, tmp_path / "once") == exported
        again = imported(new, tmp_path / "export")
        assert (again["settings"], again["added"], again["replaced"], again["kept"]) == ({}, {}, {}, {})
        assert content(new, tmp_path / "twice") == exported
        assert Api(new).login().get("/rules/events/metrics").json["metrics"]["matched"] == 0
