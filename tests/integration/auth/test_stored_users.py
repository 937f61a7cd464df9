"""Stored users and rules outlive changes of the settings that use them."""
import hashlib
import json
import re

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, refused
from support.nodes.login import code, may_publish

SECURE = 'profile = secure\ndashboard.default_password = "first-Hour-1"\n'
DATABASE = {"mechanism": "password_based", "backend": "built_in_database"}
JWT = {"mechanism": "jwt", "algorithm": "hmac-based", "secret": "s"}
HOUR = 3600
PATH = "/authentication/password_based:built_in_database"
ALGORITHMS = [{"name": "sha256"}, {"name": "plain", "salt_position": "disable"}, {"name": "plain"}, {"name": "bcrypt", "salt_rounds": 5},
              {"name": "pbkdf2", "iterations": 10}, {"name": "pbkdf2", "iterations": 20, "mac_fun": "sha512", "dk_length": 24},
              {"name": "sha512", "salt_position": "suffix"}, {"name": "sha", "salt_position": "disable"}, {"name": "argon2id"}, {"name": "md5"}]


def admin(b):
    return Api(b).login(password="first-Hour-1")


def test_a_new_hash_algorithm_locks_no_user_out():
    with Broker(SECURE) as b:
        api = admin(b)
        assert api.post("/authentication", DATABASE).status == 200
        for number, algorithm in enumerate(ALGORITHMS):
            assert api.put(PATH, DATABASE | {"password_hash_algorithm": algorithm}).status == 204
            assert api.post(PATH + "/users", {"user_id": f"u{number}", "password": f"pw{number}"}).status == 201
            assert {code(b, f"u{n}", f"pw{n}") for n in range(number + 1)} == {0}, algorithm
        assert len(api.get(PATH + "/users").json["data"]) == len(ALGORITHMS)
        b.restart()
        for n in range(len(ALGORITHMS)):
            assert code(b, f"u{n}", f"pw{n}") == 0 and code(b, f"u{n}", "wrong") != 0
        assert code(b, "u7", hashlib.sha1(b"pw7").hexdigest()) != 0    # its hash is no plain password


def test_imported_hashes_survive_a_corrected_algorithm_and_a_new_one():
    with Broker(SECURE) as b:
        api = admin(b)
        assert api.post("/authentication", DATABASE).status == 200
        row = {"user_id": "u", "salt": "s", "password_hash": hashlib.pbkdf2_hmac("sha256", b"pw", b"s", 10).hex()}
        assert api.post(PATH + "/import_users", [row], type="hash").json["success"] == 1 and code(b, "u", "pw") != 0
        for algorithm in ({"name": "pbkdf2", "iterations": 10}, {"name": "sha512"}):
            assert api.put(PATH, DATABASE | {"password_hash_algorithm": algorithm}).status == 204 and code(b, "u", "pw") == 0


def test_a_salted_hash_is_no_plain_password():
    digest, bcrypt = hashlib.sha256(b"spw").hexdigest(), "$2b$05$" + "e" * 53
    rows = [{"user_id": "u", "salt": "s", "password_hash": digest}, {"user_id": "v", "salt": bcrypt[:29], "password_hash": bcrypt}]
    with Broker(SECURE) as b:
        api = admin(b)
        assert api.post("/authentication", DATABASE).status == 200
        assert api.post(PATH + "/import_users", rows, type="hash").json["success"] == 2
        for name, position in ("plain", "prefix"), ("sha256", "suffix"), ("plain", "disable"):
            assert api.put(PATH, DATABASE | {"password_hash_algorithm": {"name": name, "salt_position": position}}).status == 204
            assert api.post(PATH + "/users", {"user_id": position, "password": digest}).status == 201
            assert code(b, "u", "pw") == code(b, position, digest) == 0
            assert code(b, "u", digest) != 0 and code(b, "v", bcrypt[29:]) != 0


def test_a_plain_password_may_begin_like_a_bcrypt_hash():
    with Broker(SECURE) as b:
        api = admin(b)
        assert api.post("/authentication", DATABASE | {"password_hash_algorithm": {"name": "plain", "salt_position": "suffix"}}).status == 200
        for n, password in enumerate(("$2secret", "$2b$10$short", "$2".ljust(59, "x"))):
            row = {"user_id": f"u{n}", "salt": "s", "password_hash": password + "s"}
            assert api.post(PATH + "/import_users", [row], type="hash").json["success"] == 1
            assert code(b, f"u{n}", password) == 0 and code(b, f"u{n}", "$2wrong") != 0


def test_an_unsalted_hash_that_the_broker_made_is_no_plain_password():
    digest = hashlib.sha256(b"pw").hexdigest()
    with Broker(SECURE) as b:
        api = admin(b)
        assert api.post("/authentication", DATABASE).status == 200
        for name, password in ("sha256", "pw"), ("plain", digest):
            assert api.put(PATH, DATABASE | {"password_hash_algorithm": {"name": name, "salt_position": "disable"}}).status == 204
            assert api.post(PATH + "/users", {"user_id": name, "password": password}).status == 201
        b.restart()
        assert code(b, "sha256", digest) != 0 and code(b, "plain", "pw") != 0
        assert code(b, "sha256", "pw") == code(b, "plain", digest) == 0
        assert admin(b).put(PATH + "/users/sha256", {"password": digest}).status == 200 and code(b, "sha256", digest) == 0


def test_scram_keeps_its_algorithm_while_it_has_users():
    scram, path = {"mechanism": "scram", "backend": "built_in_database"}, "/authentication/scram:built_in_database"
    with Broker(SECURE) as b:
        api = admin(b)
        assert api.post("/authentication", scram).status == 200
        assert api.put(path, scram | {"algorithm": "sha512"}).status == 204
        assert api.post(path + "/users", {"user_id": "u", "password": "pw"}).status == 201
        assert api.put(path, scram | {"algorithm": "sha512", "iteration_count": 5000}).status == 204
        assert "would lock out" in api.put(path, scram | {"algorithm": "sha256"}).text
        assert api.put("/configs/authentication", []).status == api.post("/authentication", scram).status == 200
        assert api.put(path, scram | {"algorithm": "sha512"}).status == 204    # back to the algorithm of the stored keys


def replace(b, authenticator, has_source):
    sources = [{"type": "built_in_database"}] if has_source else []
    (b.folder / "change").write_text(json.dumps({"authentication": [authenticator], "authorization": {"no_match": "deny", "sources": sources}}))
    ok(b, "conf", "load", "--replace", b.folder / "change")


def add_user_and_rule(b):
    api, rules = admin(b), [{"permission": "allow", "action": "all", "topic": "t"}]
    replace(b, DATABASE, True)
    assert api.post(PATH + "/users", {"user_id": "u", "password": "pw"}).status == 201
    assert api.post("/authorization/sources/built_in_database/rules/all", {"rules": rules}).status == 204


def test_a_list_may_have_max_rules():
    def rules(count, prefix=""):
        return [{"permission": "deny", "action": "all", "topic": f"{prefix}{i}"} for i in range(count)]

    path, most, error = "/authorization/sources/built_in_database/rules/", 10000, "more than 10000 rules"
    with Broker(f"authorization {{ no_match = allow, sources = [{{ type = built_in_database, max_rules = {most} }}] }}") as b:
        api = Api(b).login()
        assert api.post(path + "all", {"rules": rules(most)}).status == 204
        assert error in api.post(path + "all", {"rules": rules(most + 1)}).json["message"]
        assert error in api.post(path + "users", [{"username": "u", "rules": rules(most + 1)}]).json["message"]
        assert "more than 524288 bytes" in api.post(path + "all", {"rules": rules(1000, "x" * 500)}).json["message"]
        b.restart()
        assert not may_publish(b, str(most - 1)) and may_publish(b, str(most))


def let_days_pass(b):
    for _ in range(4):
        b.advance_clock(48 * HOUR)


def test_unused_users_and_rules_stay_and_grant_nothing():
    with Broker(SECURE) as b:
        add_user_and_rule(b)
        replace(b, JWT, False)
        assert code(b, "u", "pw") != 0
        replace(b, DATABASE, True)
        assert may_publish(b, "t", "u", "pw")
        replace(b, DATABASE, False)
        assert not may_publish(b, "t", "u", "pw")
        replace(b, JWT, False)
        b.restart()
        let_days_pass(b)
        replace(b, DATABASE, True)
        assert may_publish(b, "t", "u", "pw")


def test_admit_revives_no_user_and_both_ways_on_work():
    with Broker(SECURE) as b:
        add_user_and_rule(b)
        ok(b, "admit", "plc7", "--password", "pw")
        assert admin(b).put("/configs/authentication", [JWT]).status == 200
        ok(b, "admitted", "remove", "plc7")
        refusal = refused(b, "admit", "plc8")
        assert "1 of its users is still stored" in refusal and code(b, "u", "pw") != 0 and "plc8" not in ok(b, "admitted", "list")
        assert admin(b).post("/authentication", DATABASE).status == 200
        assert code(b, "u", "pw") == 0 and code(b, "plc7", "pw") != 0
        deletion = re.search(r"`ctl (.*?)`", refusal)[1].split()
        assert "not unused" in refused(b, *deletion) and code(b, "u", "pw") == 0

        replace(b, JWT, True)
        ok(b, *deletion)
        ok(b, "admit", "plc8", "--password", "pw")
        assert code(b, "plc8", "pw") == 0 and code(b, "u", "pw") != 0


@pytest.mark.parametrize("ending", ["", "/rules", "/rules/all"])
def test_delete_reaches_unused_users_and_rules(ending):
    listener, source = "/listeners/tcp:extra", "/authorization/sources/built_in_database"
    extra = f'listeners.tcp.extra {{ bind = "127.0.0.1:0", authentication = [{json.dumps(DATABASE)}] }}'
    with Broker(SECURE + extra) as b:
        add_user_and_rule(b)
        for chain in "", listener:
            assert admin(b).post(chain + PATH + "/users", {"user_id": "v", "password": "pw"}).status == 201
        assert admin(b).put(source + "/rules/users/v", {"rules": [{"permission": "allow", "action": "all", "topic": "v"}]}).status == 204
        replace(b, JWT, False)
        b.change(extra, "")
        b.restart()
        api = admin(b)
        assert api.delete(source + "/rules/users/v").status == 204
        for path in PATH + "/users/v", listener + PATH, source + ending:
            assert [api.delete(path).status for _ in range(2)] == [204, 404], path
        replace(b, DATABASE, True)
        assert code(b, "v", "pw") != 0 and code(b, "u", "pw") == 0 and not may_publish(b, "t", "u", "pw")


def test_users_and_rules_that_an_edit_of_the_file_leaves_unused_are_logged_and_stay():
    settings = f"authentication = [{json.dumps(DATABASE)}]\nauthorization.sources = [{{ type = built_in_database }}]"
    rules = {"rules": [{"permission": "allow", "action": "all", "topic": "t"}]}
    with Broker(SECURE + "authorization.no_match = deny\n" + settings) as b:
        assert admin(b).post(PATH + "/users", {"user_id": "u", "password": "pw"}).status == 201
        assert admin(b).post("/authorization/sources/built_in_database/rules/all", rules).status == 204
        b.change(settings, "# removed")
        b.hurry_until(lambda: b.log_text().count("auth_data_unused") == 2)
        let_days_pass(b)
        b.change("# removed", settings)
        ok(b, "conf", "reload")
        assert may_publish(b, "t", "u", "pw")


def test_users_stay_while_the_only_node_with_their_authenticator_is_down():
    cluster = Cluster(3, SECURE)
    with cluster as nodes:
        add_user_and_rule(nodes[0])
        nodes[2].change("profile = secure", f"profile = secure, authentication = [{json.dumps(DATABASE)}]")
        ok(nodes[2], "conf", "reload")
        replace(nodes[0], JWT, False)
        nodes[2].kill9()
        let_days_pass(nodes[0])
        cluster.start(nodes[2])
        assert code(nodes[2], "u", "pw") == 0
