"""The order and the severities of the overview's "Needs attention", the time limit of reads, sorted clients and access rules, without a browser."""
import json
import shutil
import subprocess
from pathlib import Path

import pytest

DASHBOARD = Path(__file__).parents[3] / "broker/admin/dashboard"
BROWSER = """
globalThis.window = globalThis;
globalThis.sessionStorage = globalThis.localStorage = { getItem: () => null };
"""
SCRIPT = """
const { byCause } = await import("./pages/attention.js");
const entries = (causes) => byCause(causes.map((cause) => ({ cause }))).map(([, all]) => all.map((finding) => finding.cause));
console.log(JSON.stringify([entries(["nodes", "disk_reserve", "quorum"]), entries(["nodes", "disk_reserve"])]));
"""


def run_script(tmp_path, script):
    folder = shutil.copytree(DASHBOARD, tmp_path / "dashboard")
    (folder / "package.json").write_text('{"type": "module"}')
    return json.loads(subprocess.check_output(["node", "--input-type=module", "-e", BROWSER + script], cwd=folder, timeout=60))


def test_a_cause_has_the_severity_of_its_worst_alarm(tmp_path):
    assert run_script(tmp_path, """
        const { kindOf } = await import("./pages/attention.js");
        const findings = [undefined, { severity: "warning" }, { severity: "critical" }].map((alarm) => ({ cause: "backlog/http:a", alarm }));
        console.log(JSON.stringify([kindOf(findings.slice(0, 2)), kindOf(findings)]));""") == ["warn", "bad"]


@pytest.mark.parametrize("is_alive, result", [(True, "late"), (False, "NO_ANSWER")])
def test_a_slow_read_fails_only_if_the_node_answers_nothing(tmp_path, is_alive, result):
    """The read is answered after the second probe, if the server answers probes."""
    assert run_script(tmp_path, f"const isAlive = {json.dumps(is_alive)};" + """
        const { get } = await import("./api.js");
        const { fetch: realFetch, setInterval: realInterval } = globalThis;
        let slow, probes = 0;
        const server = (await import("node:http")).createServer((request, response) => {
            if (request.url.endsWith("/slow")) slow = response;
            else if (isAlive && response.end() && slow && ++probes === 2) slow.end("late");
        });
        await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
        globalThis.fetch = (path, options) => realFetch(`http://127.0.0.1:${server.address().port}${path}`, options);
        globalThis.setInterval = (run, ms) => realInterval(run, ms / 50);
        const realTimeout = AbortSignal.timeout;    // a stall must not end a probe that the server answers
        AbortSignal.timeout = (ms) => realTimeout(isAlive ? ms * 50 : ms / 50);
        console.log(JSON.stringify(await get("/slow").catch((error) => error.code)));
        process.exit(0);""") == result


def test_the_consequences_of_a_request_come_from_its_dry_run(tmp_path):
    assert run_script(tmp_path, """
        const { consequencesOf, learn } = await import("./api.js");
        const sent = [];
        sessionStorage.setItem = () => {};
        globalThis.fetch = async (path, { method }) => {
            if (method !== "GET") sent.push(`${method} ${path}`);
            return Response.json(path.endsWith("/whoami") ? { routes: ["DELETE /rules/{id}"] } : { consequences: ["It is gone."] });
        };
        await learn();
        console.log(JSON.stringify([await consequencesOf("DELETE", "/rules/r"), sent]));""") == [["It is gone."], ["DELETE /api/v5/rules/r?dry_run=true"]]


def test_a_lost_quorum_comes_first_and_heads_the_stopped_nodes(tmp_path):
    lost, held = run_script(tmp_path, SCRIPT)
    assert lost == [["quorum", "nodes"], ["disk_reserve"]]
    assert held == [["nodes"], ["disk_reserve"]]


@pytest.mark.parametrize("count, is_partial", [(10000, False), (10001, True)])
def test_clients_are_sorted_across_pages_up_to_a_stated_limit(tmp_path, count, is_partial):
    assert run_script(tmp_path, f"const length = {count};" + """
        const { clientPage } = await import("./pages/clients.js");
        const all = Array.from({ length }, (_, n) => ({ clientid: `plc${n}`, mqueue_len: n }));
        globalThis.fetch = async (path) => {
            const { page, limit } = Object.fromEntries(new URLSearchParams(path.split("?")[1]));
            return Response.json({ data: all.slice((page - 1) * limit, page * limit), meta: { hasnext: page * limit < length } });
        };
        const { data, isPartial } = await clientPage({ sort: "most queued", page: "2" });
        console.log(JSON.stringify([data.length, data[0].clientid, isPartial]));""") == [50, "plc9949", is_partial]


def test_an_action_that_fails_behind_a_connected_connector_is_not_counted_as_a_connector(tmp_path):
    assert run_script(tmp_path, """
        const { failureCounts } = await import("./pages/attention.js");
        const [connector, action] = [{ kind: "connectors", type: "http", name: "web" }, { kind: "actions", type: "http", name: "in", connector: "web" }];
        console.log(JSON.stringify([failureCounts([action]), failureCounts([connector, action])]));""") == ["1 action failing", "1 not connected"]


RULES = """
const { openingWarnings, rulesOfRoles, shadowOf } = await import("./access-rules.js");
const [allow, deny] = ["allow", "deny"].map((permission) => (topic) => ({ permission, action: "all", topic }));
"""


def test_only_a_role_that_surely_holds_hides_a_rule(tmp_path):
    assert run_script(tmp_path, RULES + """
        const matches = [{ username: "oven1" }, [{ zone: "z" }, { username: ["x", "ov*"] }], { username: "oven" }, { username: "oven1", zone: "z" }, { clientid: "oven1" }];
        const isHidden = (match) => Boolean(shadowOf([deny("plant/oven1/cmd")], 0, rulesOfRoles({ r: { match, rules: [allow("plant/oven1/#")] } }, "username", "oven1")));
        console.log(JSON.stringify(matches.map(isHidden)));""") == [True, True, False, False, False]


def test_the_end_of_a_denial_names_what_it_opens(tmp_path):
    opened = ['This opens lab/secret, as far as "allow all lab/#" allows it.']
    assert run_script(tmp_path, RULES + """
        const [secret, lab] = [deny("lab/secret"), allow("lab/#")];
        const changes = [[[secret, lab], [lab]], [[secret, lab], [lab, secret]], [[secret], [], [lab]], [[secret], [allow("hall/#")]],
                         [[secret, lab], [secret]], [[lab, secret], [lab]], [[secret, deny("lab/+"), lab], [deny("lab/+"), lab]]];
        console.log(JSON.stringify(changes.map((lists) => openingWarnings(...lists))));""") == [
        opened, opened, opened, ["This may open lab/secret: the later sources and no_match then decide."], [], [], []]
