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


def test_a_new_keyword_waits_for_the_level():
    with Broker(KEEP_ROLLBACK) as b:
        answer = Api(b).login().put("/authorization/settings", {"ignore_backend_failures": "per_security_profile"})
        assert answer.status == 400 and f"per_security_profile needs feature level {LAST_LEVEL + 1}" in answer.text, answer.text
