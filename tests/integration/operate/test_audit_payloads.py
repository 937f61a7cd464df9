"""The audit log, which viewers can read, holds no payloads."""
from support.nodes.api import Api
from support.nodes.broker import Broker


def test_a_rule_test_is_recorded_without_its_payload():
    with Broker("log.audit.enable = true") as b:
        api = Api(b).login()
        tried = api.post("/rule_test", {"sql": 'SELECT payload FROM "t"', "context": {"topic": "t", "payload": "the recipe"}})
        assert tried.json == {"payload": "the recipe"}
        recorded = api.get("/audit").text
        assert "SELECT payload" in recorded and "the recipe" not in recorded
