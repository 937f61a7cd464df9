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
            refusal = api.post(f"{SOURCE}/rules/{kind}", [*rows, {key: "bad", "rules": [{**rules_for("t")[0], "qos": [7]}]}])
            assert refusal.status == 400 and refusal.json["message"].endswith(f"in row {count + 1}")
            assert api.post(f"{SOURCE}/rules/{kind}", rows).status == 204
            assert api.get(f"{SOURCE}/rules/{kind}", limit=1).json["meta"]["count"] == count - 1
            assert [api.get(f"{SOURCE}/rules/{kind}/d{n}").json["rules"][0]["topic"] for n in (0, count - 2)] == ["again", f"dev/{count - 2}"]
        assert 4 <= commits(b) - before < 200
        assert api.put(SOURCE, {"type": "built_in_database", "enable": False}).status == 204
        before = commits(b)
        assert api.delete(f"{SOURCE}/rules").status == 204
        assert commits(b) - before < 200
        assert api.get(f"{SOURCE}/rules/users").json["data"] == api.get(f"{SOURCE}/rules/clients").json["data"] == []


def test_a_list_that_fills_the_memory_says_how_much_of_it_is_stored():
    with Cluster(1, "memory_guard.limit = 128MB") as (b,):
        api, sent = Api(b).login(), 0
        assert api.post("/authorization/sources", {"type": "built_in_database"}).status == 204
        while (answer := api.post(f"{SOURCE}/rules/users", [{"username": f"d{sent + n}", "rules": rules_for("x" * 300)}
                                                            for n in range(10000)])).status == 204:
            sent += 10000
            assert sent < 200000
        stored = api.get(f"{SOURCE}/rules/users", limit=1).json["meta"]["count"] - sent
        assert answer.status == 400 and "memory_guard.limit" in answer.text
        assert (f"The first {stored} rows are stored" in answer.text) == (stored > 0)


def test_all_bans_are_lifted_in_a_few_commits():
    with Cluster(1) as (b,):
        api = Api(b).login()
        for n in range(60):
            assert api.post("/banned", {"as": "username", "who": f"d{n}"}).status == 200
        before = commits(b)
        assert api.delete("/banned").status == 204
        assert api.get("/banned").json["data"] == []
        assert 0 < commits(b) - before < 50
