"""The order of roles through every way in, the warning of a hidden denial, and the rights that are shown."""
import json
import re
import shutil

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, refused, run
from support.waiting import eventually

CONF = "profile = secure, dashboard.default_password = public, node.workers = 1, durable.shards = 1, authorization.no_match = deny\n"
ROLES, RULES = "/authorization/roles", "/authorization/sources/built_in_database/rules"
SECRET = "plant/line1/secret/x"


def rule(permission, topic, action="all", **more):
    return {"permission": permission, "action": action, "topic": topic, **more}


NO_SECRET = {"match": {"username": "*"}, "rules": [rule("deny", "plant/+/secret/#")]}


def admit(b):
    return ok(b, "admit", "pub", "--topic", "plant/line1/#", "--access", "publish", "--password", "pw")


def may_publish(b, topic=SECRET):
    with Client(b.port()) as c:
        assert c.connect("pub", username="pub", password="pw").code == 0
        return c.publish(topic, "m", 1).code < 0x80


def order(b):
    return [line.split()[0] for line in ok(b, "authz", "roles").splitlines()]


def test_the_order_survives_saves_a_restart_a_restore_and_an_import(tmp_path):
    in_file = f"authorization.roles.in_file {json.dumps({**NO_SECRET, 'rules': [rule('deny', 'plant/line1/file')]})}\n"
    expected = ["in_file", "no_secret", "client_pub"]

    def holds(b):
        return (order(b), may_publish(b), may_publish(b, "plant/line1/file"), may_publish(b, "plant/line1/t")) == (expected, False, False, True)

    with Broker(CONF + in_file) as b:
        api = Api(b).login()
        assert api.post(f"{ROLES}/no_secret", NO_SECRET).status == 200
        admit(b)
        assert holds(b)
        assert api.put(f"{ROLES}/no_secret", NO_SECRET).json == NO_SECRET and holds(b)
        sorted_section = json.loads(json.dumps(api.get("/configs/authorization").json, sort_keys=True))
        assert api.put("/configs/authorization", sorted_section).status == 200 and holds(b)
        (tmp_path / "shown.conf").write_text(ok(b, "conf", "show", "authorization"))
        for words in (["apply"], ["load", "--replace"]):
            ok(b, "conf", *words, tmp_path / "shown.conf")
            assert holds(b)
        ok(b, "data", "export", tmp_path / "export.tar.gz")
        ok(b, "data", "backup", tmp_path / "backup")
        assert api.delete(f"{ROLES}/no_secret").status == 204
        ok(b, "data", "import", "--overwrite", tmp_path / "export.tar.gz")
        assert holds(b)
        ok(b, "authz", "move-role", "no_secret", "rear")
        ok(b, "data", "import", "--overwrite", tmp_path / "export.tar.gz")
        assert holds(b)
        b.stop()
        shutil.rmtree(b.data_dir)
        b.data_dir.mkdir()
        run("restore", tmp_path / "backup", "--data", b.data_dir).check_returncode()
        assert holds(b.start())
    with Broker(CONF + in_file) as b:
        ok(b, "data", "import", tmp_path / "export.tar.gz")
        assert holds(b)


def test_a_hidden_denial_is_named_with_the_command_that_ends_it(tmp_path):
    with Broker(CONF) as b:
        api = Api(b).login()
        admit(b)
        warning, = api.post(f"{ROLES}/no_secret", NO_SECRET).json["warnings"]
        assert f"hidden from pub, which may still publish to {SECRET} by role client_pub: " in warning and may_publish(b)
        assert ok(b, *re.search("`ctl (.*)`", warning)[1].split()) == "ok\n" and not may_publish(b)
        assert api.post(f"{ROLES}/client_pub/move", {"position": "front"}).json == {"roles": ["client_pub", "no_secret"], "warnings": [warning]}

        roles = {row.pop("name"): row for row in api.get(ROLES).json}
        for names, is_hidden in ((["no_secret", "client_pub"], False), (["client_pub", "no_secret"], True)):
            (tmp_path / "roles.conf").write_text("".join(f"authorization.roles.{name} {json.dumps(roles[name])}\n" for name in names))
            assert f"[{', '.join(names)}]" in ok(b, "conf", "plan", tmp_path / "roles.conf")
            assert (warning in ok(b, "conf", "apply", tmp_path / "roles.conf")) == is_hidden == may_publish(b)

        assert "warnings" not in api.post(f"{ROLES}/7", NO_SECRET, position="before:client_pub").json and not may_publish(b)
        assert [api.post(f"{ROLES}/8", NO_SECRET, position=position).status for position in ("top", "after:nobody")] == [400, 400]
        assert "nobody" in refused(b, "authz", "move-role", "7", "after:nobody") and order(b) == ["7", "client_pub", "no_secret"]


def test_a_source_is_told_which_denials_have_no_effect():
    with Broker(CONF + "authorization.sources = [{ type = built_in_database }]") as b:
        api = Api(b).login()
        admit(b)
        for method, path in (("PUT", "users/pub"), ("PUT", "clients/panel"), ("POST", "all")):
            warning, = api.request(method, f"{RULES}/{path}", {"rules": [rule("deny", "plant/line1/secret/#")]}).json["warnings"]
            assert SECRET in warning and "move-role ROLE before:client_pub" in warning
            assert api.delete(f"{RULES}/{path}").status == 204
        for rules in ([rule("deny", "other/#")], [rule("deny", "plant/#", "subscribe")], [rule("allow", "a/b"), rule("deny", "a/#")]):
            assert api.put(f"{RULES}/users/pub", {"rules": rules}).status == 204
        assert "above that rule" in api.put(f"{RULES}/users/pub", {"rules": [rule("allow", "a/#"), rule("deny", "a/b")]}).text
        assert api.post(f"{RULES}/all", {"rules": [rule("deny", "#")]}).status == 204
        assert api.put(f"{RULES}/users/pub", {"rules": [rule("deny", "#")]}).status == 200


def test_the_list_of_admitted_clients_has_their_rights_from_all_roles_and_sources():
    with Broker(CONF + "authorization.sources = [{ type = built_in_database }]") as b:
        api = Api(b).login()
        admit(b)
        assert "pub may publish to plant/line1/#, by the role client_pub." in ok(b, "admitted", "list")
        own = [rule("allow", "plant/line1/#", "publish"), rule("allow", "cmd/${username}"), rule("deny", "unused/#")]
        assert api.put(f"{ROLES}/client_pub", {"match": {"username": "pub"}, "rules": own}).status == 200
        assert api.post(f"{ROLES}/no_secret", NO_SECRET, position="front").status == 200
        assert api.put(f"{RULES}/users/pub", {"rules": [rule("allow", "plant/line1/t"), rule("allow", "plant/a/secret/b"), rule("allow", "news", qos=[1])]}).status == 204
        row, = api.get("/admit").json
        assert row["access"] == "mixed" and [tuple(right.values()) for right in row["rights"]] == [
            ("deny", "all", "plant/+/secret/#", "role no_secret"), ("allow", "publish", "plant/line1/#", "role client_pub"),
            ("allow", "all", "cmd/pub", "role client_pub"), ("allow", "subscribe", "plant/line1/t", "built_in_database"),
            ("allow", "all", "news", "built_in_database", "QoS 1")]
        assert re.search(r"deny +all +plant/\+/secret/#  \(role no_secret\)", ok(b, "admitted", "list"))
        assert "different actions" in refused(b, "admitted", "set", "pub", "--topic", "a")


def test_a_role_for_a_network_or_listener_is_in_the_warnings_and_the_rights():
    office = {"match": {"ipaddr": ["10.0.0.0/8", "fd00::/8"]}, "rules": [rule("deny", "plant/+/cmd", "publish")]}
    with Broker(CONF + 'authorization.sources = [], listeners.tcp.line.bind = "127.0.0.1:0"') as b:
        api = Api(b).login()
        admit(b)
        assert [re.search("hidden from (.*?),", text)[1] for text in api.post(f"{ROLES}/office", office).json["warnings"]] == [
            "pub from 10.0.0.0/8", "pub from fd00::/8"]
        for match, where in (({"clientid": "bad-*"}, "with the client ID bad-*"), ({"listener": "tcp:l*"}, "on the listener tcp:l*")):
            assert f"hidden from pub {where}," in api.put(f"{ROLES}/office", {**office, "match": match}).json["warnings"][0]
        assert api.put(f"{ROLES}/office", {**office, "match": {"ipaddr": "10.0.0.0/8"}}).status == 200
        ok(b, "authz", "move-role", "office", "front")
        for name in ("line", "absent"):
            assert api.post(f"{ROLES}/{name}", {"match": {"listener": f"tcp:{name}"}, "rules": [rule("allow", name)]}).status == 200
        assert [(right["permission"], right["topic"], right.get("only")) for right in api.get("/admit").json[0]["rights"]][:3] == [
            ("deny", "plant/+/cmd", "from 10.0.0.0/8"), ("allow", "plant/line1/#", None), ("allow", "line", "on the listener tcp:line")]


def test_only_a_role_that_denies_everybody_everything_may_follow_an_allow_without_a_warning():
    with Broker(CONF) as b:
        api = Api(b).login()
        admit(b)
        assert "warnings" not in api.post(f"{ROLES}/closing", {"match": {"username": "*"}, "rules": "{deny, all}."}).json
        assert "warnings" not in api.put(f"{ROLES}/client_pub", api.get(f"{ROLES}/client_pub").json).json
        for match in ({"username": ["*"]}, [{"username": "pub"}, {"clientid": "*"}], {"ipaddr": ["0.0.0.0/0", "::/0"]}):
            assert "warnings" not in api.put(f"{ROLES}/closing", {"match": match, "rules": "{deny, all}."}).json
        assert "hidden from pub" in api.put(f"{ROLES}/closing", {"match": {"username": "p*"}, "rules": "{deny, all}."}).json["warnings"][0]


def test_new_topics_for_an_admitted_client_keep_the_denials_of_its_role():
    secret, rest, everything = rule("deny", "plant/+/secret/#"), rule("deny", "plant/#"), rule("deny", "#")
    old, new = rule("allow", "plant/line2/#", "publish"), rule("allow", "plant/line1/#", "publish")
    with Broker(CONF) as b:
        api = Api(b).login()
        admit(b)
        for before, after in (([old, secret, old, rest], [secret, new, rest]), ([secret, everything, old], [secret, new, everything])):
            assert api.put(f"{ROLES}/client_pub", {"match": {"username": "pub"}, "rules": before}).status == 200
            ok(b, "admitted", "set", "pub", "--topic", "plant/line1/#", "--access", "publish")
            assert api.get(f"{ROLES}/client_pub").json["rules"] == after
            assert may_publish(b, "plant/line1/t") and not may_publish(b)
        assert api.put(f"{ROLES}/client_pub", {"match": {"username": "pub"}, "rules": '{deny, all, all, ["a"]}.'}).status == 200
        assert "Edit the role client_pub" in refused(b, "admitted", "set", "pub", "--topic", "a")


def test_a_new_client_is_told_of_the_denials_that_its_role_hides():
    source = '{deny, all, subscribe, [{eq, "#"}]}. {deny, all, all, ["plant/+/secret/#"]}. {deny, all}.'
    with Broker(CONF + f"authorization.sources = [{{ type = file, rules = {json.dumps(source)} }}]") as b:
        assert ok(b, "admit", "all", "--topic", "#").count("is hidden from all") == 1
        assert "hidden" not in ok(b, "admit", "other", "--topic", "other/#")


def test_a_move_reaches_every_node():
    with Cluster(2, CONF + f"authorization.roles.no_secret {json.dumps(NO_SECRET)}\n") as (one, two):
        admit(one)
        eventually(lambda: order(two) == ["no_secret", "client_pub"])
        assert not may_publish(two)
        ok(two, "authz", "move-role", "client_pub", "front")
        eventually(lambda: order(one) == ["client_pub", "no_secret"])
        assert may_publish(one)
