"""Every setting, device key, keyword, SQL function and SQL syntax that the last release lacks needs a higher feature level."""
import json
import re
import subprocess

from reference_docs import DEVICE_ROWS, DEVICE_SECTIONS, device_rows
from support.nodes.api import Api
from support.nodes.broker import ROOT, Broker
from support.nodes.releases import LAST_COMMIT, LAST_LEVEL, previous_program

TABLE = ROOT / "broker/admin/settings/levels.def"
READ_ONLY = ("node", "cluster")    # no change is stored there
RELEASED_KEYS = "bridge/devices/model/keys.c"
RELEASED_SECTIONS = {"record": "devices.*.records.*", "device": "devices.*", "serial": "devices.*.rtu", "tag": "devices.*.tags.*", "loop": "devices.*.tags.*.loop"}


def members_of(schema):
    schema = schema.get("x-fields", schema)
    members = {name: {} for name in schema.get("x-keys", ())} | schema.get("properties", {})
    element = schema.get("additionalProperties") or schema.get("items")
    return members | ({"*": element} if element else {})


def words_of(schema):
    return {word for part in (schema, *schema.get("anyOf", ())) for word in part.get("enum", part.get("x-words", ()))}


def default_of(schema):
    default = schema.get("default", "")
    return json.dumps(default) if isinstance(default, (bool, int, float)) else default or ""


def additions(old, new, path):
    """Yields (macro, key, text). `old` is None below a new section."""
    key, members = ".".join(path), members_of(new)
    if old is None and (not members or "*" in members):
        yield "SETTING", key, default_of(new)
    elif old is None or members_of(old):    # else the release took any key here
        for name, member in members.items():
            yield from additions(old and members_of(old).get(name), member, (*path, name))
    elif words_of(old):
        yield from (("DEFAULT" if word == default_of(new) else "KEYWORD", key, word) for word in sorted(words_of(new) - words_of(old)))


def schema_and_functions(program):
    b = Broker()
    b.program = program
    with b:
        api = Api(b).login()
        schemas, functions = api.get("/settings_schema").json, api.get("/rule_functions").json
    roots = {name: schema for name, schema in schemas["settings"]["properties"].items() if name not in READ_ONLY}
    for root in ("connectors", "actions", "sources"):
        roots[root] = {"properties": {kind: {"additionalProperties": schema} for kind, schema in schemas[root].items()}}
    return {"properties": roots}, set(functions)


def test_what_a_release_lacks_needs_a_higher_level():
    rows = [(macro, re.escape(key).replace(r"\*", "[^.]+"), text.split("|")[0]) for macro, level, key, text
            in re.findall(r'^(\w+)\((\d+), "([^"]*)"(?:, "(.*)")?\)', TABLE.read_text(), re.M) if int(level) > LAST_LEVEL]
    (old, old_functions), (new, functions) = schema_and_functions(previous_program()), schema_and_functions(None)
    added = [*additions(old, new, ()), *(("FUNCTION", name, "") for name in sorted(functions - old_functions))]
    missing = [f'{macro}({LAST_LEVEL + 1}, "{key}"' + (")" if macro == "FUNCTION" else f', "{text}")') for macro, key, text in added
               if not any((macro, text) == (row[0], row[2]) and re.fullmatch(row[1], key) for row in rows)]
    assert not missing, f"add to {TABLE.name}:\n" + "\n".join(missing)


def released_device_keys(source):
    """{key: its keywords}, from the source of 0.8.0, whose devices have no schema. From 0.9.0 on, the test above covers them."""
    keys = {}
    for table, rows in re.findall(r"struct key (\w+)_rows\[\] = \{\n(.*?)\n\};", source, re.S):
        for name, rest in re.findall(r'^ *\{ (?:KEY\(\w+, |"|\.name = ")(\w+)(.*)', rows, re.M):
            keys[f"{RELEASED_SECTIONS[table]}.{name}"] = "".join(re.findall(r'\.words = "(.*?)"', rest)).split()
    assert "odd" in keys["devices.*.rtu.parity"]
    return keys


def test_device_keys_that_a_release_lacks_need_a_higher_level():
    old = released_device_keys(subprocess.check_output(["git", "-C", ROOT, "show", f"{LAST_COMMIT}:{RELEASED_KEYS}"], text=True, timeout=60))
    new = {f"{DEVICE_SECTIONS[name][1].replace('NAME', '*')}.{key}": "".join(re.findall(r'\.one_of = "(.*?)"', narrowing)).split()
           for name, rows in device_rows((ROOT / DEVICE_ROWS).read_text()).items() for _, key, _, narrowing, _ in rows}
    rows = "".join(row for level, row in re.findall(r"^\w+\((\d+), (.*)", TABLE.read_text(), re.M) if int(level) > LAST_LEVEL)
    wanted = [f'"{key}"' for key in new if key not in old]
    wanted += [f'"{key}", "{word}"' for key in old if old[key] for word in new[key] if word not in old[key]]
    assert [text for text in wanted if text not in rows] == []


def accepted_statements(program, conf, statements):
    b = Broker(conf)
    b.program = program
    with b:
        api = Api(b).login()
        return {sql for number, sql in enumerate(statements)
                if api.post("/rules", {"id": f"r{number}", "sql": sql, "actions": []}).status == 201}


def test_sql_of_the_manual_that_a_release_refuses_is_refused_at_its_level():
    manual = "".join(page.read_text() for page in sorted((ROOT / "docs").rglob("*.md")))
    statements = [sql for block in re.findall(r"```sql\n(.*?)```", manual, re.S) for sql in re.split(r"\n(?=SELECT|FOREACH)", block)]
    accepted = accepted_statements(None, f"cluster.link.feature_level = {LAST_LEVEL}", statements)
    assert accepted and accepted == accepted_statements(previous_program(), "", accepted), "new syntax must wait for the new feature level"
