"""Withdrawn access stays withdrawn: across restarts, on every node, and for what a client has left behind."""
import json
import threading
import time
from contextlib import ExitStack, contextmanager
from itertools import groupby

import pytest

from support.mqtt.mqtt_raw import DISCONNECT, Client, publish
from support.nodes.api import Api, basic
from support.nodes.broker import Broker, not_in_static_file
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok
from support.nodes.fleet import Fleet
from support.nodes.login import NOT_AUTHORIZED, code, ctl, metrics
from support.servers.http_auth import HttpAuth
from support.waiting import eventually

USERS = "/authentication/password_based:built_in_database/users"
RULES = "/authorization/sources/built_in_database/rules/users"
SECURE = 'profile = secure\ndashboard.default_password = public\n'
BUILT_IN = "authentication = [{ mechanism = password_based, backend = built_in_database, bootstrap_file = users.csv }]\n"
ALLOW = "{allow, all}.\n"
DENY_SECRETS = '{deny, all, all, ["secret/#"]}.\n' + ALLOW


def with_files(b, **files):
    for name, text in files.items():
        (b.folder / name.replace("_", ".")).write_text(text)
    return b


def users(*names):
    return "user_id,password,is_superuser\n" + "".join(f"{name},pw,{name == 'root'}\n" for name in names)


def reload(b, **files):
    ctl(with_files(b, **files), "conf", "reload")
    b.barrier()


def connected(b, client_id, username=None, version=5, durable=False, listener="tcp:default", **how):
    c = Client(b.port(listener), version)
    if durable:
        how |= {"clean": False, "properties": {"session_expiry_interval": 3600}}
    assert c.connect(client_id, username=username, password=username and "pw", **how).code == 0
    return c


def send(b, *topics, username="root"):
    with connected(b, "", username) as c:
        for topic in topics:
            assert c.publish(topic, topic, 1).code < 0x80


def filters_of(b, client_id):
    """Those that deliver."""
    return sorted(row["topic"] for row in Api(b).login().get("/subscriptions", clientid=client_id).json["data"] if not row.get("suspended"))


# ---- users and API keys of files, and sites ----

def test_users_and_keys_of_files_stay_deleted():
    def works(key, secret="s"):
        return Api(b, basic(key, secret)).get("/banned").status == 200

    b = with_files(Broker(BUILT_IN + "api_key.bootstrap_file = keys.txt"), users_csv=users("deleted", "removed", "kept"),
                   keys_txt="".join(f"{key}:s\n" for key in ("deleted", "disabled", "early", "late", "kept")))
    with b:
        api = Api(b).login()
        assert api.delete(USERS + "/deleted").status == 204
        assert api.delete("/api_key/from_bootstrap_file_deleted").status == 204
        assert api.put("/api_key/from_bootstrap_file_disabled", {"enable": False}).status == 200
        reload(b, users_csv=users("deleted", "kept", "new"), keys_txt="deleted:s\ndisabled:s\nlate:s\nkept:s\n")
        assert [code(b, name, "pw") == 0 for name in ("deleted", "removed", "kept", "new")] == [False, False, True, True]
        assert not works("early") and works("late")

        with_files(b, keys_txt="deleted:s\ndisabled:s\nkept:s\n").restart()
        assert [key for key in ("deleted", "disabled", "early", "late", "kept") if works(key)] == ["kept"]
        assert code(b, "deleted", "pw") == NOT_AUTHORIZED
        api = Api(b).login()
        assert sorted(u["user_id"] for u in api.get(USERS).json["data"]) == ["kept", "new"]

        assert api.post(USERS, {"user_id": "deleted", "password": "again"}).status == 201
        reload(b, keys_txt="deleted:another\n")
        assert code(b, "deleted", "again") == 0 and code(b, "deleted", "pw") != 0
        assert works("deleted", "another") and not works("kept")


@pytest.mark.parametrize("selection", [(), ("--table-sets", "api_keys")])
def test_a_deleted_key_of_the_file_stays_deleted_in_the_node_that_imports_an_export(selection):
    def node(keys):
        return with_files(Broker("api_key.bootstrap_file = keys.txt"), keys_txt=keys)

    def works(key, secret="s"):
        return Api(new, basic(key, secret)).get("/banned").status == 200

    with node("deleted:s\nrenewed:s\nkept:s\n") as old, node("deleted:s\nrenewed:another\nkept:s\n") as new:
        for key in ("deleted", "renewed"):
            ok(old, "api_keys", "del", "from_bootstrap_file_" + key)
        ok(old, "data", "export", *selection)
        assert works("deleted")
        ok(new, "data", "import", next((old.data_dir / "backup").glob("*.jsonl")))
        assert eventually(lambda: not works("deleted"))
        assert works("kept") and works("renewed", "another")


@pytest.mark.slow
def test_a_retired_site_stays_out_after_a_crash_of_the_cloud():
    with Fleet() as fleet:
        edge = fleet.gateway("basel")
        edge.stop()
        ok(fleet.cloud, "sites", "retire", "basel")
        fleet.cloud.kill9()
        fleet.cloud.start()
        fleet.cloud_started()
        edge.start()
        eventually(lambda: "the site is retired" in ok(edge, "federation"))


# ---- what a banned client has left behind ----

@pytest.fixture(scope="module", params=["on disk", "in memory"])
def legacy(request):
    with Broker(f"durable_sessions.enable = {json.dumps(request.param == 'on disk')}") as b:
        yield b


@pytest.mark.parametrize("kind, who", [("clientid", "gone"), ("username", "anna"), ("clientid_re", "^go"),
                                       ("username_re", "^an"), ("peerhost", "127.0.0.2"), ("peerhost_net", "127.0.0.2/31")])
def test_a_ban_drops_the_pending_will_and_the_delayed_messages(legacy, kind, who):
    not_in_static_file("preloaded libraries")    # a skip at advance_clock() would leave the ban to the next test
    b, api = legacy, Api(legacy).login()
    will = {"topic": "left", "payload": b"will", "qos": 1, "properties": {"will_delay_interval": 100}}
    before = metrics(b).get("messages.dropped.access_withdrawn", 0)
    with connected(b, "watcher", keepalive=0) as watcher, Client(b.port(), source="127.0.0.2") as device:
        watcher.subscribe("left", 1)
        assert device.connect("gone", username="anna", will=will, properties={"session_expiry_interval": 110}).code == 0
        device.publish("$delayed/100/left", "delayed", 1)
        device.disconnect(0x04)
        watcher.publish("$delayed/100/left", "innocent", 1)
        assert api.post("/banned", {"as": kind, "who": who}).status == 200
        b.advance_clock(120)
        assert watcher.message().payload == b"innocent"
        eventually(lambda: metrics(b)["messages.dropped.access_withdrawn"] == before + 2)
        watcher.publish("left", "marker", 1)
        assert watcher.message().payload == b"marker"
    assert Api(b).login().delete("/banned").status == 204


@pytest.mark.parametrize("durable", [False, True])
def test_retained_messages_of_a_banned_client_id_are_withheld_while_the_ban_lasts(legacy, durable):
    b, api = legacy, Api(legacy).login()

    def retained():
        with connected(b, f"reader{len(seen)}{durable}", durable=durable) as reader:
            reader.subscribe("kept/#", 1)
            topics = [reader.message().topic]
            b.barrier()
            reader.publish("kept/marker", "", 1)
            while (topic := reader.message().topic) != "kept/marker":
                topics.append(topic)
            seen.append(sorted(topics))

    seen = []
    for name in ("good", "bad"):
        with connected(b, name) as c:
            c.publish(f"kept/{name}", "x", 1, retain=True)
    assert api.post("/banned", {"as": "clientid", "who": "bad"}).status == 200
    retained()
    assert api.delete("/banned").status == 204
    retained()
    assert seen == [["kept/good"], ["kept/bad", "kept/good"]]


def test_legacy_keeps_subscriptions_but_authorizes_a_will_when_it_is_due():
    with with_files(Broker("authorization.sources = [{ type = file, path = acl.conf }]"), acl_conf=ALLOW) as b:
        with connected(b, "reader") as reader, connected(b, "w", "anna", will={"topic": "secret/will"}) as device:
            reader.subscribe("secret/#", 1)
            reload(b, acl_conf='{allow, {user, "root"}, all, ["#"]}.\n' + DENY_SECRETS)
            device.disconnect(0x04)
            b.barrier()
            send(b, "secret/a")
            assert reader.message().topic == "secret/a"


# ---- changed rules ----

RECHECKED = "durable.shards = 2\nauthorization { recheck_sessions = true, sources = [{ type = file, path = acl.conf }] }\n"


@pytest.mark.parametrize("on_disk", [True, False])
def test_changed_rules_drop_the_delayed_messages_that_they_deny(on_disk):
    with with_files(Broker(RECHECKED + f"""
            durable_sessions.enable = {json.dumps(on_disk)}
            mqtt.client_attrs_init = [{{ expression = username, set_as_attr = line }}]
            rewrite = [{{ action = publish, source_topic = old, re = old, dest_topic = new }}]
            listeners.tcp.default.mountpoint = "tenant/" """), acl_conf=ALLOW) as b:
        send(b, "$delayed/600/secret", "$delayed/600/anna", "$delayed/600/old", username="anna")
        reload(b, acl_conf='{allow, all, subscribe, all}. {allow, all, publish, ["${client_attrs.line}", "old"]}. {deny, all}.')
        if on_disk:
            b.restart()
        with connected(b, "watcher", keepalive=0) as watcher:
            watcher.subscribe("+", 1)
            b.advance_clock(610)
            assert sorted(watcher.message().topic for _ in range(2)) == ["anna", "new"]
            eventually(lambda: metrics(b)["messages.dropped.access_withdrawn"] == 1)


def test_a_delayed_message_is_authorized_by_its_topic_before_rewriting():
    with with_files(Broker(RECHECKED + 'rewrite = [{ action = publish, source_topic = "+", re = ".", dest_topic = new }]'),
                    acl_conf=ALLOW) as b, connected(b, "watcher", keepalive=0) as watcher:
        watcher.subscribe("new", 1)
        send(b, "$delayed/600/secret", "$delayed/600/open")
        reload(b, acl_conf='{deny, all, publish, ["secret", "new"]}. ' + ALLOW)
        b.advance_clock(610)
        assert watcher.message().payload == b"$delayed/600/open"


def test_a_delayed_message_is_authorized_again_unless_the_rules_of_its_login_decide():
    login = {"result": "allow", "acl": [{"permission": "allow", "action": "all", "topic": "secret/own"}]}
    with HttpAuth({"/login": (200, login)}) as server, with_files(Broker(RECHECKED + f"""authentication = [{{
            mechanism = password_based, backend = http, method = post, url = "{server.url}/login" }}]"""), acl_conf=ALLOW) as b:
        send(b, "$delayed/600/secret/other", "$delayed/600/secret/own")
        reload(b, acl_conf=DENY_SECRETS)
        with connected(b, "watcher", "watcher", keepalive=0) as watcher:
            watcher.subscribe("secret/own", 1)
            b.advance_clock(610)
            assert watcher.message().topic == "secret/own"
            eventually(lambda: metrics(b)["messages.dropped.access_withdrawn"] == 1)


def http_source(server, on_disk=True):
    return f"""
        durable.shards = 2, node.workers = 1, durable_sessions.enable = {json.dumps(on_disk)}
        authorization {{ recheck_sessions = true, no_match = deny, sources = [{{
            type = http, url = "{server.url}/acl", request_timeout = 1m, body {{ user = "${{username}}" }} }}] }}\n"""


def withdrawn(b):
    return metrics(b)["messages.dropped.access_withdrawn"]


def has_postponed_alarm(b):
    return any(a["name"] == "delayed_postponed" for a in Api(b).login().get("/alarms", activated="true").json["data"])


@contextmanager
def delayed_by_http_source(on_disk, *usernames):
    """Each of the users has sent its name to one topic, due in 600 s."""
    with HttpAuth({"/acl": (204, None)}) as server, Broker(http_source(server, on_disk)) as b, \
            connected(b, "watcher", "watcher", keepalive=0) as watcher:
        watcher.subscribe("left", 1)
        for name, messages in groupby(usernames):
            with connected(b, name, name) as c:
                for _ in messages:
                    assert c.publish("$delayed/600/left", name, 1).code < 0x80
        yield server, b, watcher


def deny_mallory(request):
    return (200, {"result": "deny"}) if b"mallory" in request[3] else (204, None)


@pytest.mark.tsan
@pytest.mark.parametrize("on_disk", [True, False])
def test_a_delayed_message_waits_for_the_answer_of_an_external_source(on_disk):
    with delayed_by_http_source(on_disk, *["mallory"] * 30, "anna", "bob") as (server, b, watcher):
        server.answers["/acl"] = (503, None)
        b.advance_clock(610)
        eventually(lambda: "delayed_postponed reason=authorization_unavailable" in b.log_text())
        server.answers["/acl"] = deny_mallory
        assert sorted(watcher.message().payload for _ in range(2)) == [b"anna", b"bob"]
        eventually(lambda: withdrawn(b) == 30)


@pytest.mark.slow
@pytest.mark.parametrize("on_disk", [True, False])
def test_more_delayed_messages_than_one_review_takes_are_all_checked(on_disk):
    with delayed_by_http_source(on_disk, "anna", *["mallory"] * 510, "bob") as (server, b, watcher):
        server.answers["/acl"] = deny_mallory
        b.advance_clock(610)
        assert [watcher.message().payload for _ in range(2)] == [b"anna", b"bob"]


def fail_for_anna(request):
    return (503, None) if b"anna" in request[3] else deny_mallory(request)


@pytest.mark.parametrize("on_disk", [True, False])
@pytest.mark.parametrize("count", [1, pytest.param(510, marks=pytest.mark.slow)])
@pytest.mark.slow
def test_a_source_that_stays_down_holds_back_only_the_messages_that_need_it(on_disk, count):
    with delayed_by_http_source(on_disk, *["anna"] * count, "bob") as (server, b, watcher):
        server.answers["/acl"] = fail_for_anna
        b.advance_clock(610)
        assert watcher.message().payload == b"bob"
        watcher.publish("$delayed/3000/left", "later", 1)
        b.advance_clock(3600)
        assert watcher.message().payload == b"later"
        b.hurry_until(lambda: has_postponed_alarm(b))
        assert metrics(b)["delayed.postponed"] >= count
        server.answers["/acl"] = (204, None)
        assert [watcher.message().payload for _ in range(count)] == [b"anna"] * count
        b.hurry_until(lambda: not has_postponed_alarm(b))


@pytest.mark.slow
def test_a_silent_source_holds_up_no_other_sender_and_keeps_the_order_of_each():
    answers = threading.Event()

    def hang_for_anna(request):
        if b"anna" in request[3]:
            answers.wait(60)
        return 204, None

    with delayed_by_http_source(True, "anna", "bob") as (server, b, watcher):
        with connected(b, "anna", "renamed") as c:
            c.publish("$delayed/600/left", "second", 1)
        server.answers["/acl"] = hang_for_anna
        b.advance_clock(610)
        assert watcher.message().payload == b"bob"
        answers.set()
        assert [watcher.message().payload for _ in range(2)] == [b"anna", b"second"]


def with_will(b, name, topic="left", delay=600, version=5):
    will = {"topic": topic, "payload": name.encode(), "qos": 1}
    if version == 5:
        will["properties"] = {"will_delay_interval": delay}
    return connected(b, name, name, version, durable=True, will=will, keepalive=0)


def leave_wills(b, *names, **how):
    for name in names:
        with with_will(b, name, **how):
            pass
    b.barrier()


@contextmanager
def watching(b, topic="left", **how):
    with connected(b, "watcher", "watcher", keepalive=0, **how) as watcher:
        watcher.subscribe(topic, 1)
        yield watcher


@pytest.mark.parametrize("on_disk", [True, False])
@pytest.mark.parametrize("how", [{}, {"delay": 9000}, {"topic": "$delayed/600/left", "version": 4}],
                         ids=["will delay", "session end", "delayed topic"])
def test_an_external_source_is_asked_about_a_will_that_has_waited(on_disk, how):
    with delayed_by_http_source(on_disk) as (server, b, watcher):
        leave_wills(b, "mallory", "bob", **how)
        server.answers["/acl"] = deny_mallory
        b.advance_clock(3610 if "delay" in how else 610)
        assert watcher.message().payload == b"bob"
        eventually(lambda: withdrawn(b) >= 1)


@pytest.mark.tsan
@pytest.mark.parametrize("on_disk", [True, False])
def test_a_clean_start_waits_for_the_check_of_the_will_but_not_for_a_failed_source(on_disk):
    def slow_for_bob(request):
        time.sleep(0.2 if b"bob" in request[3] else 0)
        return fail_for_anna(request)

    with HttpAuth({"/acl": (204, None)}) as server, Broker(http_source(server, on_disk) + "delayed.enable = false") as b, \
            watching(b) as watcher:
        leave_wills(b, "mallory", "anna", "bob")
        server.answers["/acl"] = slow_for_bob
        for name in ("mallory", "anna", "bob"):
            with connected(b, name, name):
                pass
        send(b, "left")
        assert [watcher.message().payload for _ in range(2)] == [b"bob", b"left"]
        assert withdrawn(b) == 1
        server.answers["/acl"] = (204, None)
        assert watcher.message().payload == b"anna"


@pytest.mark.slow
def test_wills_are_checked_after_a_crash_and_outlast_a_stop_during_the_check():
    asked, stopped = threading.Event(), threading.Event()

    def answer_after_the_stop(_):
        asked.set()
        stopped.wait(60)
        return 503, None

    with HttpAuth({"/acl": (204, None)}) as server, Broker(http_source(server)) as b:
        with watching(b, durable=True), with_will(b, "mallory", version=4), with_will(b, "bob", version=4):
            b.kill9()
        server.answers["/acl"] = answer_after_the_stop
        b.start()
        b.hurry_until(asked.is_set, step=5)
        b.stop()
        stopped.set()
        server.answers["/acl"] = deny_mallory
        with watching(b.start(), durable=True) as watcher:
            assert watcher.message().payload == b"bob"
            eventually(lambda: withdrawn(b) == 1)


@pytest.mark.slow
def test_the_other_nodes_check_what_the_clients_of_a_failed_node_left():
    with HttpAuth({"/acl": (204, None)}) as server, Cluster(3, http_source(server), timeout_scale=1) as (one, two, three), \
            watching(one, durable=True) as watcher, ExitStack() as clients:
        for name in ("mallory", "anna", "bob"):
            clients.enter_context(with_will(three, name, version=4)).publish("$delayed/600/left", name, 1)
        server.answers["/acl"] = fail_for_anna
        three.kill9()
        assert watcher.message(timeout=90).payload == b"bob"
        one.advance_clock(610)
        assert watcher.message().payload == b"bob"
        server.answers["/acl"] = deny_mallory
        assert [watcher.message().payload for _ in range(2)] == [b"anna"] * 2
        eventually(lambda: withdrawn(one) + withdrawn(two) >= 2)


@pytest.mark.parametrize("on_disk", [True, False])
def test_imported_wills_and_delayed_messages_are_authorized_again(tmp_path, on_disk):
    with delayed_by_http_source(True, "mallory", "bob") as (server, old, _):
        leave_wills(old, "mallory", "bob")
        ok(old, "data", "export", str(tmp_path / "export"))
        server.answers["/acl"] = deny_mallory
        with Broker(http_source(server, on_disk)) as b, watching(b) as watcher:
            ok(b, "data", "import", str(tmp_path / "export"))
            b.advance_clock(610)
            assert [watcher.message().payload for _ in range(2)] == [b"bob"] * 2
            eventually(lambda: withdrawn(b) == 2)


@pytest.mark.parametrize("on_disk", [True, False])
def test_large_client_attributes_are_checked_again_or_refused(on_disk):
    def login(request):
        name = json.loads(request[3])["user"]
        return 200, {"result": "allow", "client_attrs": {"line": name + "x" * (33000 if name == "huge" else 20000)}}

    with HttpAuth({"/acl": (204, None), "/login": login}) as server, Broker(
            http_source(server, on_disk).replace("${username}", "${client_attrs.line}") + f"""authentication = [{{
                mechanism = password_based, backend = http, method = post, url = "{server.url}/login"
                body {{ user = "${{username}}" }} }}]""") as b, watching(b) as watcher:
        with connected(b, "huge", "huge") as c, Client(b.port()) as refused:
            assert c.publish("$delayed/600/left", "huge", 1).code == 0x83
            assert refused.connect("refused", username="huge", password="pw", will={"topic": "left"}).code == 0x83
        with connected(b, "huge", "huge", version=4) as c:
            c.send_bytes(publish("$delayed/600/left", b"huge", qos=1, packet_id=1, version=4))
            assert c.expect_close() == []
        for name in ("mallory", "bob"):
            with with_will(b, name) as c:
                assert c.publish("$delayed/600/left", name, 1).code < 0x80
        b.barrier()
        server.answers["/acl"] = deny_mallory
        b.advance_clock(610)
        assert [watcher.message().payload for _ in range(2)] == [b"bob"] * 2
        eventually(lambda: withdrawn(b) == 2)


@pytest.mark.parametrize("on_disk", [True, False])
def test_the_broker_stops_while_a_delayed_message_waits_for_a_source(on_disk):
    asked, stopped = threading.Event(), threading.Event()

    def answer_after_the_stop(_):
        asked.set()
        stopped.wait(60)
        return 204, None

    with delayed_by_http_source(on_disk, "anna") as (server, b, watcher):
        watcher.disconnect()
        server.answers["/acl"] = answer_after_the_stop
        b.advance_clock(610)
        assert asked.wait(30)
        b.stop()
        stopped.set()


def test_a_deny_rule_may_name_a_stream_or_queue():
    denied = ["$stream/secret/t/a", "$stream/secret", "$stream/secret@earliest", "$s/0/t/a", "$queue/secret/t/a", "$queue/secret",
              "$share/$queue.secret/t/a", "$q/t/a"]
    allowed = ["$queue/open/t/a", "$stream/open/t/a"]
    with with_files(Broker(RECHECKED + "streams.enable = true, mq.enable = true"), acl_conf=ALLOW) as b, connected(b, "c", durable=True) as c:
        for topic_filter in denied + allowed:
            assert c.subscribe(topic_filter, 1).codes == [1]
        reload(b, acl_conf='{allow, all, all, ["t/#", "$queue/open"]}. {deny, all, all, ["$stream/secret", "$queue/#", "$s/#", "$q/t/+"]}. {deny, all}.')
        for topic_filter in denied:
            assert c.subscribe(topic_filter, 1).codes == [NOT_AUTHORIZED], topic_filter
        eventually(lambda: filters_of(b, "c") == ["$share/$queue.open/t/a", "$stream/open/t/a"])
        for topic_filter in allowed:
            assert c.subscribe(topic_filter, 1).codes == [1]


@pytest.fixture(scope="module")
def secure():
    b = Broker(SECURE + BUILT_IN + """
        authorization.sources = [{ type = built_in_database }, { type = file, path = acl.conf }]
        auto_subscribe.topics = [{ topic = "secret/auto/${clientid}", qos = 1 }]
        rewrite = [{ action = subscribe, source_topic = "old/#", re = "^old/(.*)$", dest_topic = "secret/new/$1" }]
        zones.memory.durable_sessions.enable = false
        listeners.tcp.memory { bind = "127.0.0.1:0", zone = memory }
        listeners.tcp.mounted { bind = "127.0.0.1:0", mountpoint = "tenant/" }""")
    with with_files(b, users_csv=users("root", "anna", "bob", "carl"), acl_conf=ALLOW):
        yield b


@pytest.mark.parametrize("version", [4, 5])
@pytest.mark.parametrize("listener", ["default", "memory", "mounted"])
def test_changed_rules_end_the_subscriptions_that_they_deny(secure, version, listener):
    b, mount = secure, "tenant/" if listener == "mounted" else ""
    online_id, offline_id, root_id = (f"{name}-{listener}{version}" for name in ("on", "off", "root"))

    def session(client_id, username="anna"):
        return connected(b, client_id, username, version, durable=True, listener=f"tcp:{listener}")

    reload(b, acl_conf=ALLOW)
    with session(online_id) as online, session(offline_id) as offline, session(root_id, "root") as root:
        for c in (online, offline, root):
            for topic_filter in ("secret/a", f"$share/{c.client_id}/secret/b", "open", "old/x"):
                assert c.subscribe(topic_filter, 1).codes == [1]
        offline.disconnect()
        root.disconnect()
        send(b, mount + "secret/a")
        assert online.message().topic == "secret/a"

        reload(b, acl_conf=DENY_SECRETS)
        send(b, mount + "secret/a", mount + "secret/b", mount + "open")
        assert online.message().topic == "open"
        left = [mount + "open", f"{mount}secret/auto/{online_id}", mount + "secret/new/x"]
        assert filters_of(b, online_id) == left
        assert len(filters_of(b, root_id)) == 5
    with session(offline_id) as offline:
        assert offline.connack.session_present
        assert offline.message().topic == "open"
        b.barrier()
        send(b, mount + "open")
        assert offline.message().topic == "open"
        assert len(filters_of(b, offline_id)) == 3


def test_a_stored_session_loses_its_subscription_while_it_is_offline(secure):
    b, api = secure, Api(secure).login()
    reload(b, acl_conf=ALLOW)
    with connected(b, "stored", "bob", durable=True) as c:
        c.subscribe("data", 1)
        c.subscribe("open", 1)
        c.disconnect()
    b.barrier()
    rules = [{"permission": "deny", "action": "subscribe", "topic": "data"}]
    assert api.post(RULES, [{"username": "bob", "rules": rules}]).status == 204
    eventually(lambda: filters_of(b, "stored") == ["open", "secret/auto/stored"])
    assert api.delete(RULES + "/bob").status == 204
    assert "subscription_suspended reason=not_authorized" in b.log_text()


def test_a_deleted_user_is_disconnected_and_leaves_nothing_behind(secure):
    b = secure
    reload(b, acl_conf=ALLOW)
    with connected(b, "watcher", "anna", keepalive=0) as watcher, connected(b, "c", "carl", will={"topic": "left"}) as carl:
        watcher.subscribe("left", 1)
        carl.publish("$delayed/100/left", "delayed", 1)
        watcher.publish("$delayed/101/left", "innocent", 1)
        assert Api(b).login().delete(USERS + "/carl").status == 204
        assert carl.expect(DISCONNECT).code == NOT_AUTHORIZED
        b.advance_clock(110)
        assert watcher.message().payload == b"innocent"


def test_rules_that_changed_while_the_node_was_down_count_and_unusable_ones_end_nothing(secure):
    b = secure
    reload(b, acl_conf=ALLOW)
    with connected(b, "sleeper", "anna", durable=True) as c:
        c.subscribe("secret/a", 1)
        c.subscribe("open", 1)
        c.disconnect()
    with_files(b, acl_conf="{broken").restart()
    with connected(b, "sleeper", "anna", durable=True) as c:
        assert len(filters_of(b, "sleeper")) == 3
        c.disconnect()
    send(b, "secret/a")
    with_files(b, acl_conf=DENY_SECRETS).restart()
    send(b, "secret/a", "open")
    with connected(b, "sleeper", "anna", durable=True) as c:
        assert c.message().topic == "open"
        assert filters_of(b, "sleeper") == ["open", "secret/auto/sleeper"]


@pytest.mark.parametrize("version", [4, 5])
def test_a_server_is_asked_again_and_its_failure_ends_nothing(version):
    denied, status = set(), [200]

    def answer(asked):
        body = json.loads(asked[3])
        return status[0], {"result": "deny" if body["topic"] in denied and body["action"] == "subscribe" else "allow"}

    with HttpAuth({"/acl": answer}) as server, Broker(f"""authorization {{
            recheck_sessions = true, no_match = deny, sources = [{{
                type = http, url = "{server.url}/acl", request_timeout = 1m, body {{ topic = "${{topic}}", action = "${{action}}" }} }}] }}""") as b:
        with connected(b, "c", version=version, durable=True) as c:
            for topic in ("a", "b", "open"):
                c.subscribe(topic, 1)
            c.disconnect()
        send(b, "a", "b", "open", username=None)
        denied.add("a")
        with connected(b, "c", version=version, durable=True, keepalive=0) as c:
            assert sorted(c.message().topic for _ in range(2)) == ["b", "open"]
            assert filters_of(b, "c") == ["b", "open"]

            status[0], asked = 500, len(server.asked)
            denied.add("b")
            assert Api(b).login().delete("/authorization/cache").status == 204
            eventually(lambda: len(server.asked) > asked and "authorization_http_failed" in b.log_text())
            assert filters_of(b, "c") == ["b", "open"]
            status[0] = 200
            b.hurry_until(lambda: filters_of(b, "c") == ["open"], step=5)


@pytest.mark.slow
def test_access_is_withdrawn_on_every_node():
    conf = SECURE + BUILT_IN + "authorization { no_match = allow, sources = [{ type = built_in_database }] }"
    cluster = Cluster(3, conf, make=lambda _, text: with_files(Node(text), users_csv=users("root", "anna", "bob", "carl")))
    with cluster as (one, two, three):
        api = Api(one).login()
        with connected(two, "on", "anna") as online, connected(three, "off", "anna", durable=True) as offline, \
                connected(three, "bob", "bob") as bob, connected(two, "carl", "carl") as carl:
            for c in (online, offline):
                c.subscribe("secret", 1)
                c.subscribe("open", 1)
            offline.disconnect()
            rules = [{"permission": "deny", "action": "subscribe", "topic": "secret"}]
            assert api.post(RULES, [{"username": "anna", "rules": rules}]).status == 204
            assert api.delete(USERS + "/bob").status == 204
            assert bob.expect(DISCONNECT).code == NOT_AUTHORIZED
            assert all(code(node, "bob", "pw") != 0 for node in (one, two, three))
            eventually(lambda: filters_of(one, "off") == ["open"])

            carl.publish("$delayed/5/open", "banned", 1)
            assert api.post("/banned", {"as": "username", "who": "carl"}).status == 200
            eventually(lambda: sum(metrics(n)["messages.dropped.access_withdrawn"] for n in (one, two, three)) > 0)
            send(one, "secret", "open")
            assert online.message().payload == b"open"
