"""A broker that is held at the last release's feature level stores no setting that this release does not know."""
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ctl
from support.nodes.releases import KEEP_ROLLBACK, LAST_LEVEL


def test_a_held_broker_says_what_waits_and_how_to_finish():
    with Broker(KEEP_ROLLBACK) as b:
        api = Api(b).login()
        assert api.get("/cluster/feature_level").json["level"] == api.get("/whoami").json["feature_level"] == LAST_LEVEL
        assert "stored records of release 0.8.0" in ctl(b, "doctor").stdout
        assert "remove cluster.link.feature_level" in api.post("/cluster/feature_level/raise").json["message"]


def test_a_rule_with_collect_waits_for_the_level():
    with Broker(KEEP_ROLLBACK) as b:
        api = Api(b).login()
        for sql in ('SELECT Collect(payload.v) AS c FROM "t" GROUP BY TumblingWindow(second, 1)', 'SELECT collect(payload.v) OVER () AS c FROM "t"'):
            answer = api.post("/rules", {"id": "curve", "sql": sql, "actions": []})
            assert answer.status == 400 and f"collect needs feature level {LAST_LEVEL + 1}" in answer.text, answer.text
        assert api.post("/rules", {"id": "field", "sql": 'SELECT payload.collect AS collect FROM "t"', "actions": []}).status == 201
