"""`mainspring migrate` with the answers of different EMQX releases, and what `status` foresees. See support/emqx/releases.py."""
from contextlib import contextmanager
from functools import partial

import pytest

from support.emqx.releases import KEY, SECRET, Release
from support.mqtt.durable_steps import come
from support.nodes.api import Api, basic
from support.nodes.broker import Broker
from support.nodes.move import api_of, migrate, new_settings, old_broker
from support.servers.targets import Peer


@contextmanager
def moving_from(version, home, settings="", **env):
    with old_broker(home, **env) as old, Broker(new_settings(home) + settings) as new, Release(version, api_of(old), home) as release:
        yield old, new, release, partial(migrate, old, new, MIGRATE_FROM=release.url)


def create(broker, path, **body):
    assert api_of(broker).post(path, body).status == 201


def test_the_logins_rules_and_sources_of_emqx_6_move(tmp_path):
    with Peer() as erp, moving_from("6.2.2", tmp_path) as (old, new, release, step):
        create(old, "/connectors", type="mqtt", name="erp", server=f"127.0.0.1:{erp.port}")
        create(old, "/sources", type="mqtt", name="erp", connector="erp", parameters={"topic": "erp/#", "qos": 1})
        create(old, "/rules", id="orders", sql='SELECT * FROM "$bridges/mqtt:erp"')
        refusal = step("import", 1)
        assert "STOP: The export lacks the API keys" in refusal and "STOP: The export lacks the dashboard users" in refusal
        assert api_of(new).get("/connectors").json == []
        step(f"import --archive {release.ctl_data_export()}")
        assert Api(new, basic(KEY, SECRET)).get("/rules").status == 200
        step("bridge --lift-limits")
        assert api_of(new).put("/connectors/mqtt:erp/enable/false").status == 204
        assert "Enable the connector mqtt:erp on Mainspring before" in step("status --timeout 60")
        assert "STOP: The connector of sources/mqtt:erp is" in step("rules", 1)
        assert api_of(new).put("/connectors/mqtt:erp/enable/true").status == 204
        assert api_of(new).get("/rules/orders").status == 404
        step("rules")
        for path in ("/rules/orders", "/sources/mqtt:erp"):
            assert [api_of(b).get(path).json["enable"] for b in (old, new)] == [False, True]


@pytest.mark.slow
def test_status_reports_what_the_step_rules_would_refuse(tmp_path):
    def with_unusable_rules(settings):
        rules = settings["rule_engine"]["rules"]
        rules["newer"]["future_key"] = rules["idle"]["future_key"] = 1
        rules["function"]["sql"] = 'SELECT no_such_function(payload) AS x FROM "t"'
        return settings

    def with_a_tenant(page):
        page["data"].append({"id": "billing", "enable": True, "namespace": "tenant"})
        return page

    locked = 'rule_engine { jq_function_default_timeout = 3s, rules.locked { sql = "SELECT * FROM t", enable = false } }'
    with moving_from("6.2.2", tmp_path, locked) as (old, new, release, step):
        step("import --force")
        step("bridge --lift-limits")
        create(old, "/connectors", type="http", name="mes", url="http://127.0.0.1:1")
        create(old, "/actions", type="http", name="mes", connector="mes", parameters={"method": "post"})
        for name in ("good", "newer", "function", "locked", "idle"):
            create(old, "/rules", id=name, sql="SELECT * FROM t", enable=name != "idle")
        create(old, "/rules", id="mes", sql="SELECT * FROM t", actions=["http:mes"])
        release.edits = {"/configs": with_unusable_rules, "/rules": with_a_tenant}
        for words in ("status --timeout 60", "rules --dry-run", "rules"):
            said = step(words, 1)
            for name in ("newer", "function", "locked"):
                assert f"STOP: rules/{name} stays on EMQX" in said
            assert "\nrules/idle stays on EMQX" in said and "keeps its own rule_engine.jq_function_default_timeout" in said
            assert "STOP: The action http:mes of rules/mes is missing" in said and "STOP: rules/billing runs in the namespace tenant" in said
        assert api_of(new).get("/rules/good").status == 404
        assert api_of(old).delete("/rules/mes").status == 204
        step("rules --force")
        assert {row["id"] for row in api_of(old).get("/rules").json["data"] if row["enable"]} == {"newer", "function", "locked"}
        assert api_of(new).get("/rules/good").json["enable"]
        with come(old, "tool", username="bridge", keepalive=0):
            assert "The client tool logs in as MIGRATE_USER" in step("status --timeout 60", 1)


@pytest.mark.slow
def test_a_backlog_that_emqx_5_5_cannot_list_is_not_deleted(tmp_path):
    with moving_from("5.5.1", tmp_path) as (old, new, _, step):
        step("import")
        step("bridge --lift-limits")
        with come(old, "plc") as plc:
            plc.subscribe("cmd", 1)
        with come(old, "scada", properties=[]) as scada:
            for n in range(5):
                scada.publish("cmd", str(n), 1)
        step("sessions --force")
        come(new, "plc", present=True).close()
        for words in ("status", "settle --clients plc", "finish"):
            said = step(words, 1)
            assert said.count("STOP: Which messages wait on EMQX is unknown") == 1 and "STOP: EMQX counts waiting messages for plc" in said
        assert api_of(old).get("/clients/plc").json["mqueue_len"] == 5


@pytest.mark.slow
def test_other_questions_without_an_answer_stop_the_finish(tmp_path):
    with moving_from("5.8.9", tmp_path) as (old, _, release, step):
        create(old, "/connectors", type="http", name="mes", url="http://127.0.0.1:1")
        create(old, "/actions", type="http", name="mes", connector="mes", parameters={"method": "post"})
        release.replies = dict.fromkeys(("/actions/http:mes/metrics", "/mqtt/delayed", "/stats"), (404, b""))
        said = step("finish", 1)
        assert "STOP: Whether delayed messages wait" in said and "STOP: Whether records wait on EMQX for the action http:mes" in said
        release.replies = {}
        with come(old, "scada") as scada:
            scada.publish("$delayed/600/cmd", "later", 1)
        assert "STOP: Delayed messages wait on EMQX" in step("finish", 1)


@pytest.mark.slow
def test_a_table_that_was_left_out_does_not_come_with_the_retained_messages(tmp_path):
    with moving_from("5.7.2", tmp_path) as (_, new, _, step):
        step("import --leave-out mnesia/emqx_app")
        step("bridge --lift-limits")
        assert Api(new, basic(KEY, SECRET)).get("/rules").status == 401


@pytest.mark.slow
def test_bans_beyond_the_first_page_are_compared(tmp_path):
    with moving_from("5.8.9", tmp_path) as (_, _, release, step):
        for page, names in ((1, ["first"] * 10000), (2, ["last"])):
            release.replies[f"/banned?limit=10000&page={page}"] = (200, {"meta": {"count": 10001}, "data": [{"as": "clientid", "who": n} for n in names]})
        assert "the ban of clientid last" in step("status", 1)
