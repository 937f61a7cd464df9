"""Stored users and rules outlive changes of the settings that use them."""
import hashlib

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.login import code

SECURE = 'profile = secure\ndashboard.default_password = "first-Hour-1"\n'
DATABASE = {"mechanism": "password_based", "backend": "built_in_database"}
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
