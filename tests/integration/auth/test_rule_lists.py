"""A request for many access rules or bans takes a few commits, not one for each row."""
import json

from support.nodes.api import Api
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.waiting import eventually

SOURCE = "/authorization/sources/built_in_database"


def commits(b):
    """The node publishes its count now and then, so this makes one commit and waits for a newer count."""
    def published():
        return json.loads(ok(b, "cluster", "nodes", "--json"))["data"][0]["applied"]

    before = published()
    ok(b, "banned", "add", "clientid", f"marker{before}")
    eventually(lambda: published() > before)
    return published()


def rules_for(topic):
    return [{"permission": "allow", "action": "publish", "topic": topic}]


def test_lists_of_rules_are_stored_and_purged_in_a_few_commits():
    with Cluster(1) as (b,):
        api = Api(b).login()
        assert api.post("/authorization/sources", {"type": "built_in_database"}).status == 204
        before = commits(b)
        for kind, key, count in (("users", "username", 1001), ("clients", "clientid", 500)):
            rows = [{key: f"d{n}", "rules": rules_for(f"dev/{n}")} for n in range(count - 1)] + [{key: "d0", "rules": rules_for("again")}]
            assert api.post(f"{SOURCE}/rules/{kind}", [*rows, {key: "bad", "rules": [{**rules_for("t")[0], "qos": [7]}]}]).status == 400
            assert api.post(f"{SOURCE}/rules/{kind}", rows).status == 204
            assert api.get(f"{SOURCE}/rules/{kind}", limit=1).json["meta"]["count"] == count - 1
            assert [api.get(f"{SOURCE}/rules/{kind}/d{n}").json["rules"][0]["topic"] for n in (0, count - 2)] == ["again", f"dev/{count - 2}"]
        assert 4 <= commits(b) - before < 200
        assert api.put(SOURCE, {"type": "built_in_database", "enable": False}).status == 204
        before = commits(b)
        assert api.delete(f"{SOURCE}/rules").status == 204
        assert commits(b) - before < 200
        assert api.get(f"{SOURCE}/rules/users").json["data"] == api.get(f"{SOURCE}/rules/clients").json["data"] == []


def test_all_bans_are_lifted_in_a_few_commits():
    with Cluster(1) as (b,):
        api = Api(b).login()
        for n in range(60):
            assert api.post("/banned", {"as": "username", "who": f"d{n}"}).status == 200
        before = commits(b)
        assert api.delete("/banned").status == 204
        assert api.get("/banned").json["data"] == []
        assert 0 < commits(b) - before < 50
