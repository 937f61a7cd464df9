"""A broker that is held at the last release's feature level stores no setting that this release does not know."""
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ctl
from support.nodes.releases import KEEP_ROLLBACK, LAST_LEVEL


def test_a_held_broker_says_what_waits_and_how_to_finish():
    with Broker(KEEP_ROLLBACK) as b:
        api = Api(b).login()
        assert api.get("/cluster/feature_level").json["level"] == api.get("/whoami").json["feature_level"] == LAST_LEVEL
        assert "stored records of release 0.9.0" in ctl(b, "doctor").stdout
        assert "remove cluster.link.feature_level" in api.post("/cluster/feature_level/raise").json["message"]


def test_a_new_keyword_waits_for_the_level(tmp_path):
    file = tmp_path / "press.conf"
    file.write_text('devices.press { driver = opcua, topic = press, endpoint = "opc.tcp://127.0.0.1:1", security_policy = Basic256 }')
    with Broker(KEEP_ROLLBACK) as b:
        done = ctl(b, "conf", "load", file)
        assert done.returncode and f"Basic256 needs feature level {LAST_LEVEL + 1}" in done.stdout + done.stderr, done


def test_a_keyword_that_means_the_default_is_not_stored():
    with Broker(KEEP_ROLLBACK) as b:
        answer = Api(b).login().put("/authorization/settings", {"no_match": "deny", "ignore_backend_failures": "per_security_profile"})
        assert answer.status == 200, answer.text
        stored = "".join(file.read_text() for file in b.data_dir.glob("configs/*.hocon"))
        assert "no_match" in stored and "per_security_profile" not in stored
