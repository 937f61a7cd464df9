"""auth, webhook, repub rules and preset sessions of a nanomq.conf."""
import json
import string
from urllib.parse import parse_qsl

from support.mqtt.mqtt_raw import Client
from support.nodes.edge import LOOPBACK, Edge, mqtt
from support.servers.http_auth import HttpAuth
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually

BCRYPT_OF_U_STAR_U = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW"


def connack(b, **how):
    with Client(b.port()) as c:
        return c.connect("probe", **how).code


def test_password_and_acl_files_hold_and_are_reloaded(tmp_path):
    passwords, rules = tmp_path / "pwd.conf", tmp_path / "acl.conf"
    passwords.write_text(f'# users\r\n"a.b": "one"\r\nold: 007\r\nhashed: "{BCRYPT_OF_U_STAR_U}"')
    rules.write_text("""rules = [
        {"permit": "deny", "username": "#", "action": "subscribe", "topics": ["secret/a", "@own/+"]}
        {"permit": "allow", "and": [{"username": "a.b"}, {"ipaddr": "127.0.0.1"}], "topics": ["secret/#", "own/${clientid}"]}
    ]""")
    with Edge(LOOPBACK + f'auth {{ allow_anonymous = false, no_match = deny\n password = {{include "{passwords}"}}\n acl = {{include "{rules}"}} }}') as b:
        logins = [("old", "007"), ("hashed", "U*U"), ("hashed", BCRYPT_OF_U_STAR_U), ("old", "7"), ("old", ""), ("nobody", "one"), (None, None)]
        assert [connack(b, username=u, password=p) == 0 for u, p in logins] == [True, True] + [False] * 5
        with mqtt(b.port(), "c1", username="a.b", password="one") as c:
            filters = {"secret/b": 0, "own/c1": 0, "secret/a": 0x87, "secret/+": 0x87, "own/c2": 0x87, "own/+": 0x87}
            assert {f: c.subscribe(f).codes[0] for f in filters} == filters
        passwords.write_text('"a.b": "two"')
        assert b.run("reload", "--conf", b.conf_file).stdout.endswith("reload succeed!\n")
        assert [connack(b, username=u, password=p) == 0 for u, p in (("a.b", "two"), ("a.b", "one"), ("old", "007"))] == [True, False, False]
        passwords.write_text('"a.b" {')
        assert b.run("reload").returncode == 1 and connack(b, username="a.b", password="two") == 0


def test_the_http_service_decides_by_its_status():
    def may(request):
        asked = json.loads(request[3])
        return (200 if (asked["topic"], asked["access"]) in {("in", "1"), ("out", "2")} else 403), None
    answers = {"/login": lambda r: ({"right": 200, "empty": 204}.get(dict(parse_qsl(r[3].decode()))["p"], 401), None), "/may": may,
               "/super": lambda r: (200 if r[1].endswith("u=root") else 404, None)}
    with HttpAuth(answers) as server, Edge(LOOPBACK + f"""auth {{ allow_anonymous = false, http_auth {{
            auth_req {{ url = "{server.url}/login", params {{ u = "%u", p = "%P", port = "%p" }} }}
            super_req {{ url = "{server.url}/super", method = GET, params.u = "%u" }}
            acl_req {{ url = "{server.url}/may", headers.content-type = "application/json", params {{ topic = "%t", access = "%A" }} }} }} }}""") as b:
        assert [connack(b, username="u", password=p) == 0 for p in ("right", "empty", "wrong")] == [True, False, False]
        assert dict(parse_qsl(server.asked[0][3].decode())) == {"u": "u", "p": "right", "port": str(b.port())}
        with mqtt(b.port(), "c", "in", username="u", password="right") as c, mqtt(b.port(), "r", "any", username="root", password="right"):
            assert (c.subscribe("out").codes, c.publish("out", qos=1).code, c.publish("in", qos=1).code) == ([0x87], 0x10, 0x87)
            answers["/may"] = (500, None)
            assert c.publish("out", qos=1).code == 0x87


def test_acl_req_gets_an_empty_password():
    with HttpAuth({"/may": (200, None)}) as server, Edge(LOOPBACK + f"""auth.http_auth.acl_req {{
            url = "{server.url}/may", params {{ topic = "%t", password = "%P" }} }}""") as b:
        mqtt(b.port(), "c", "in", username="u", password="s3cret").close()
        assert dict(parse_qsl(server.asked[-1][3].decode(), keep_blank_values=True)) == {"topic": "in", "password": ""}


def test_a_superuser_skips_acl_req_but_not_the_rules():
    answers = {"/super": lambda r: (200 if r[1].endswith("u=root") else 403, None),
               "/may": lambda r: (200 if r[1].endswith(("t=open", "t=secret")) else 403, None)}
    with HttpAuth(answers) as server, Edge(LOOPBACK + f"""auth {{ acl.rules = [{{ permit = deny, topics = [secret] }}]
            http_auth.super_req {{ url = "{server.url}/super", method = GET, params.u = "%u" }}
            http_auth.acl_req {{ url = "{server.url}/may", method = GET, params.t = "%t" }} }}""") as b:
        for user, codes in (("root", [0, 0, 0x87]), ("plain", [0, 0x87, 0x87])):
            with mqtt(b.port(), user, username=user) as c:
                assert [c.subscribe(topic).codes[0] for topic in ("open", "other", "secret")] == codes


def test_base62_payloads_and_the_end_of_sessions_are_posted():
    with HttpAuth({"/hook": (200, None)}) as server, Edge(LOOPBACK + f"""webhook {{ url = "{server.url}/hook", body.encoding = base62
            events = [{{ event = on_message_publish }}, {{ event = on_session_terminated }}] }}""") as b:
        def posted(action):
            return [body for r in server.asked if r[0] == "POST" and (body := json.loads(r[3]))["action"] == action]
        payload = bytes(range(256)) * 3
        with mqtt(b.port(), "clean") as c:
            c.publish("t", payload, qos=1)
        text, number = eventually(lambda: posted("message_publish"))[0]["payload"], 0
        for digit in text:
            number = number * 62 + (string.digits + string.ascii_uppercase + string.ascii_lowercase).index(digit)
        assert text[0] == "0" != text[1] and number == int.from_bytes(payload, "big")
        for name, seconds in (("expires", 1), ("replaced", 3600)):
            with mqtt(b.port(), name, "kept", clean=False, properties=[("session_expiry_interval", seconds)]) as c:
                c.disconnect()
        with mqtt(b.port(), "replaced"):
            b.advance_clock(2)
            eventually(lambda: len(posted("session_terminated")) >= 3)
            assert sorted((body["clientid"], body["reason"]) for body in posted("session_terminated")) == [
                ("clean", "normal"), ("expires", "expired"), ("replaced", "discarded")]


def test_webhook_repub_and_preset_session():
    with HttpAuth({"/hook": (200, None)}) as server, Upstream() as up, mqtt(up.port, "there", "re/#") as there:
        text = LOOPBACK + f"""
webhook {{ url = "{server.url}/hook", body.encoding = base64, events = [
    {{ event = on_client_connack }} {{ event = on_client_disconnected }}
    {{ event = on_message_publish, topic = "t/#" }} {{ event = on_message_publish, topic = "t/1" }} ] }}
rules.repub.rules = [
    {{ server = "mqtt-tcp://127.0.0.1:{up.port}", topic = "re/1", sql = "select payload.x.y as y, payload.z from \\"t/1\\" where y > 10 and payload.z != 'no'" }}
    {{ server = "mqtt-tcp://127.0.0.1:{up.port}", topic = "re/2", sql = "SELECT * FROM \\"text\\" WHERE id=77 and timestamp < 9999999999" }} ]
preset.session.a {{ clientid = "late/one", topic = [{{ remote_topic = "text", qos = 1 }}] }}"""
        with Edge(text) as b:
            def posted(action):
                bodies = [json.loads(r[3]) for r in server.asked if r[0] == "POST"]
                return [body for body in bodies if body["action"] == action and "plc" in body.values()]
            with mqtt(b.port(), "plc", version=4, keepalive=30) as plc:
                for y in (5, 11):
                    plc.publish("t/1", json.dumps({"x": {"y": y}, "z": "ok"}), qos=1)
                assert json.loads(there.message().payload) == {"y": 11, "z": "ok"}
                plc.publish("text", "not json", qos=1, packet_id=77)
                assert json.loads(there.message().payload).items() >= {"payload": "not json", "clientid": "plc", "topic": "text", "qos": 1, "id": 77}.items()
            assert eventually(lambda: posted("client_disconnected")) == [
                {"action": "client_disconnected", "reason": "abnormal", "username": "undefined", "clientid": "plc"}]
            assert eventually(lambda: posted("client_connack")) == [
                {"action": "client_connack", "proto_ver": 4, "keepalive": 30, "conn_ack": "success", "username": "undefined", "clientid": "plc"}]
            first, _ = posted("message_publish")
            assert first.pop("ts") > 1e12 and first == {
                "action": "message_publish", "topic": "t/1", "retain": False, "qos": 1, "from_username": "undefined",
                "from_client_id": "plc", "payload": "eyJ4IjogeyJ5IjogNX0sICJ6IjogIm9rIn0="}
            with mqtt(b.port(), "late/one", clean=False, version=4) as late:
                assert late.message().payload == b"not json"
