"""The standard dialect has one meaning of "unknown": that of PostgreSQL, apart from the differences listed here."""
import itertools
import json
import re
import subprocess

import pytest

from support.azure.deployment import AZURE
from support.nodes.broker import binary
from support.nodes.data_path import DataPath, rule

STANDARD = "rule_engine.sql_dialect = standard\n"
MISSING = object()
# a and b are integers, x a float, s and t texts, p and q booleans. Each row lacks other values.
TYPES = {"a": "int", "b": "int", "x": "float8", "s": "text", "t": "text", "p": "boolean", "q": "boolean"}
FIRST = [(0, 2.0, "", False), (2, -1.5, "ab", True), (None,) * 4, (MISSING,) * 4]
SECOND = [(0, "ab", False), (2, "b;", True), (-3, "a%", True), (None,) * 3, (MISSING,) * 3]
ROWS = [dict(zip("axspbtq", first + second)) for first, second in itertools.product(FIRST, SECOND)]

COMPARISONS = [f"{left} {operator} {right}" for operator in ("=", "!=", "<>", "<", "<=", ">", ">=")
               for left, right in (("a", "b"), ("a", "0"), ("x", "b"), ("s", "t"), ("p", "q"), ("a * 2", "b * 2"), ("a", "NULL"))]
CONDITIONS = [*COMPARISONS, "a IN (0, 7)", "a IN (b, 7)", "a IN (2, NULL)", "a NOT IN (0, 7)", "a NOT IN (b, 7)", "x IN (2, 3)", "s NOT IN ('ab', t)",
              "a * 2 NOT IN (2, 4)", "a BETWEEN b AND 2", "a NOT BETWEEN 1 AND b", "s LIKE t", "s NOT LIKE 'a%'", "p AND q", "p OR q",
              "a = 0 OR b != 0", "a IS NULL", "a + b IS NOT NULL", "(a = b) IS NULL", "mod(a, 2) = 0", "upper(s) != 'AB'"]
SAME = [*CONDITIONS, *(f"NOT ({condition})" for condition in CONDITIONS),
        "a + b", "a - x", "a * b", "-a", "x / 2", "abs(a)", "floor(x)", "power(a, 2)", "lower(s)", "replace(s, t, 'z')", "reverse(s)",
        "coalesce(a, b, 9)", "coalesce(a + 1, b)", "nullif(a, b)", "CASE a WHEN b THEN 1 ELSE 2 END", "CASE WHEN a != b THEN 1 WHEN a = b THEN 2 END"]
# Other spellings of the same thing.
SPELT = {"a div 2": "a / 2", "a mod 2": "a % 2", "str(a)": "a::text", "strlen(s)": "length(s)", "s + t": "s || t",
         "nth(2, split(concat(t, ';;'), ';'))": "split_part(t, ';', 2)"}
# The intended differences, as (expression, statements with history only or without only): what PostgreSQL needs for that result.
DIFFERENT = {
    # A function of an unknown value is unknown. PostgreSQL's concat() skips it.
    ("concat(s, '-', t)", None): "s || '-' || t",
    ("concat([s, '-', t])", None): "s || '-' || t",
    # Without history, a comparison with true or false gives a flag, as in EMQX.
    ("p = true", False): "p IS TRUE",
    ("p = false", False): "p IS FALSE",
    ("p NOT IN (true)", False): "p IS NOT TRUE",
    ("p != true", False): "p IS NOT TRUE AND has_p",
    # Without history, is_null() tells a missing value from null, as in EMQX.
    ("is_null(p)", False): "NOT has_p",
    ("is_not_null(p)", False): "has_p",
    # With history, a division by zero is unknown. PostgreSQL fails, and so does a rule without history.
    ("x / b", True): "x / nullif(b, 0)",
    # Text that is no number is unknown beside a number. PostgreSQL fails.
    ("t != a", None): "NULL",
    ("t NOT IN (1, 2)", None): "NULL",
    # / gives a float, also of integers.
    ("b / 2", None): "b / 2.0",
}
SAME_WITH_HISTORY = {"p = true": "p = true", "p != true": "p != true", "p NOT IN (true)": "p NOT IN (true)", "is_null(p)": "p IS NULL"}


@pytest.fixture(scope="module")
def broker():
    with DataPath(STANDARD) as b:
        yield b


def results(b, sql, payloads, topic="t"):
    answer = b.api.post("/rule_test", {"sql": sql, "contexts": [{"topic": topic, "payload": payload} for payload in payloads]})
    assert answer.status == 200, answer.text
    return answer.json


@pytest.mark.parametrize("has_history", [False, True])
def test_operators_give_what_postgresql_gives(broker, targets, has_history):
    pairs = {**{text: text for text in SAME}, **SPELT, **(SAME_WITH_HISTORY if has_history else {}),
             **{ours: theirs for (ours, only), theirs in DIFFERENT.items() if only in (None, has_history)}}
    present = [{name: value for name, value in row.items() if value is not MISSING} for row in ROWS]
    stored = json.dumps([{**row, "n": n, "has_p": "p" in row} for n, row in enumerate(present)])
    columns = ", ".join(f'{name} {kind} COLLATE "C"' if kind == "text" else f"{name} {kind}" for name, kind in TYPES.items())
    wanted = targets["pgsql"].server.query(f"SELECT to_json(ARRAY[{', '.join(f'to_json(({text})::text)' if text == 'NULL' else f'to_json({text})' for text in pairs.values())}]) "
                                           f"FROM json_to_recordset('{stored}') AS r (n int, has_p boolean, {columns}) ORDER BY n")
    fields = [re.sub(r"(?<!')\b([abxstpq])\b(?![%'])", r"payload.\1", text) + f" AS v{i}" for i, text in enumerate(pairs)]
    history = ", lag(topic) OVER (PARTITION BY topic) AS earlier" * has_history
    found = results(broker, f'SELECT {", ".join(fields)}{history} FROM "t"', map(json.dumps, present))
    assert len(found) == len(wanted) == len(ROWS)
    assert [(text, row, ours[f"v{i}"], value) for row, ours, (theirs,) in zip(present, found, wanted)
            for i, (text, value) in enumerate(zip(pairs, json.loads(theirs))) if ours[f"v{i}"] != value] == []


def test_plus_does_not_choose_between_adding_and_joining_two_numbers_in_text(broker):
    sql = 'SELECT payload.a + payload.b AS v FROM "t"'
    assert results(broker, sql, ['{"a": "L", "b": "2"}', '{"a": "1", "b": 2}']) == [{"v": "L2"}, {"v": 3}]
    answer = broker.api.post("/rule_test", {"sql": sql, "context": {"topic": "t", "payload": '{"a": "1", "b": "2"}'}})
    assert answer.status == 400 and "concat(a, b)" in answer.json["message"]


def test_aggregates_ignore_blanks_around_a_number(broker):
    sql = 'SELECT max(payload) OVER (PARTITION BY topic LIMIT DURATION(minute, 5)) AS most FROM "t"'
    assert [row["most"] for row in results(broker, sql, [" 93.5\r\n", "100\n"])] == [93.5, 100]


def test_a_rule_counts_text_that_is_no_number_and_shows_the_last():
    with DataPath(STANDARD + rule("hot", 'SELECT payload FROM "t" WHERE payload > 80')) as b:
        b.publish("d", *(("t", payload) for payload in ("93.5\r\n", "idle", "12", "93,5")))
        b.change("> 80", ">= 80")
        b.publish("d", ("t", "off"))
        node, = b.api.get("/rules/hot/metrics").json["node_metrics"]
        assert [node["metrics"][name] for name in ("passed", "mismatches", "failed.exception")] == [1, 3, 0]
        assert [(row["count"], row["example"]) for row in node["mismatches"]] == [(3, "off")]


def test_the_rules_of_the_azure_deployment_keep_their_rows(broker):
    """A bad reading is a row, flags are never null, and a float with many decimals does not pass for a large integer."""
    def rows(name, level, payload, *columns):
        sql = re.search(rf'^  {name} {{\n    sql = """(.*?)"""', (AZURE / "plant.conf").read_text(), re.M | re.S)[1]
        found = results(broker, sql, [json.dumps(payload)], f"renata/basel/hall/line/io/press/{level}")
        return [[row[column] for column in columns] for row in found]

    small = 0.00012345678901234567
    assert rows("measurements", "t", {"value": None, "quality": "bad", "gap": None, "ma": small}, "tag", "value", "gap", "repeat", "ma") == [
        ["t", None, False, False, small]]
    assert rows("live", "process", {"d": {"motor_current": small, "part_count": 2 ** 63}}, "motor_current", "part_count", "bearing_temp") == [
        [small, str(2 ** 63), None]]
    assert rows("events", "alarm", {"event_id": "1", "condition": None, "active": True}, "kind", "state", "gap") == [["alarm", "active", False]]
    assert rows("loops", "flow/1", {"val": 1, "q": None}, "tag", "good") == [["flow/1", False]]
    # Here the meaning of null differs from 0.8.0, which gave None, None and "a/null".
    assert rows("events", "alarm", {"event_id": "1", "message": None, "text": "hot", "state": None, "active": True}, "message", "state") == [["hot", "active"]]
    assert rows("measurements", "a/t", {"value": 1, "quality": "good", "tag": None}, "tag") == [[None]]
    # For these, the rule failed in 0.8.0.
    assert rows("loops", "flow/1", {"val": 1, "q": "n/a"}, "good") == [[False]]
    assert rows("own_json", "flow/1", {"val": 1, "q": 192, "ne107": 4}, "quality", "reason") == [["good", None]]


def check(b):
    said = subprocess.run([binary(), "check", "-c", b.conf_file], cwd=b.folder, capture_output=True, text=True, timeout=60)
    return dict(re.findall(r"(?:rule_engine\.rules\.)?([\w.]+): after the upgrade, (.*)", said.stdout))


def test_check_names_the_rules_whose_results_an_upgrade_may_change():
    changing = {"unequal": ("SELECT topic FROM \"t\" WHERE payload.mode != 'off'", "pass no ="),
                "joined": ("SELECT concat(payload.a, '-') AS v FROM \"t\"", "a function of null"),
                "fallback": ('SELECT coalesce(payload.a, 0) AS v FROM "t"', "coalesce() skips"),
                "limit": ('SELECT topic FROM "t" WHERE payload > 80', "blanks"),
                "sum": ('SELECT topic + timestamp AS v FROM "t"', "+ fails"),
                "fields": ("SELECT split(topic, '/') AS v FROM \"t\"", "split() keeps"),
                "text": ('SELECT str(payload.v) AS v FROM "t"', "str() does not round")}
    same = {"all": 'SELECT * FROM "t" WHERE qos = 1', "flag": 'SELECT payload.gap = true AS gap, is_null(payload.v) AS v FROM "t"',
            "words": "SELECT split(topic, ' ') AS a, split(topic, '/', 'notrim') AS b, topic(2) AS c FROM \"t\""}
    rules = "".join(rule(name, sql) for name, sql in {**same, **{name: sql for name, (sql, _) in changing.items()}}.items())
    with DataPath(f"{STANDARD}cluster.link.feature_level = 17\n{rules}") as b:
        b.write_conf(f'{b.conf_file.read_text()}node.data_dir = "{b.data_dir}"\n')
        said = check(b)
        assert said.keys() == changing.keys() and all(words in said[name] for name, (_, words) in changing.items()), said
        b.write_conf(b.conf_file.read_text().replace(STANDARD, ""))
        assert check(b) == {}


def test_check_also_names_validations_transformations_and_templates():
    conf = '''
        schema_validation.validations = [{ name = v, topics = [t], checks = [
            { type = sql, sql = "SELECT * WHERE qos = 1" }, { type = sql, sql = "SELECT * WHERE payload.mode != 'off'" }] }]
        message_transformation.transformations = [
            { name = same, topics = [t], operations = [{ key = topic, value = "topic" }] },
            { name = text, topics = [t], operations = [{ key = "payload.v", value = "str(payload.v)" }] }]
        connectors.http.c { url = "http://127.0.0.1:1", enable = false }
        actions.http.json { connector = c, parameters.body = """{"text": "${text}"}""" }
        actions.http.form { connector = c, parameters { body = "part=${part}", headers.content-type = "application/x-www-form-urlencoded" } }
        actions.http.bare { connector = c, parameters.body = """{"n": ${n}}""" }
        actions.http.same { connector = c, parameters.body = "${n}" }
        rule_engine.rules.copy { sql = """SELECT * FROM "t" """, actions = [{ function = republish, args { topic = u, payload = """["${topic}"]""" } }] }
    '''
    changing = {"schema_validation.validations.1.checks.2": "pass no =", "message_transformation.transformations.2": "str()",
                "actions.http.json": "escaped", "actions.http.bare": "quoted", "actions.http.form": "percent-encoded", "copy": "escaped"}
    with DataPath(f"{STANDARD}cluster.link.feature_level = 17\n{conf}\n") as b:
        b.write_conf(f'{b.conf_file.read_text()}node.data_dir = "{b.data_dir}"\n')
        said = check(b)
        assert said.keys() == changing.keys() and all(words in said[key] for key, words in changing.items()), said


def test_double_quotes_and_a_comparison_with_null_get_a_warning(broker):
    def warnings(name, condition):
        return broker.api.post("/rules", {"id": name, "sql": f'SELECT topic FROM "t" WHERE {condition}', "actions": []}).json["warnings"]

    assert warnings("quoted", 'clientid = "foo"') == ["a message has no column foo; write 'foo' for text, because double quotes name a column"]
    assert "write IS NULL" in warnings("equal", "payload.v = null")[0]
