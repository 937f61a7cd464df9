"""Walks the JSON Schema of all settings, and gives `check` and the REST API a wrong value for each key."""
import functools
import json
import re

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import run

WRONG_SYNTAX = {"topic": "a/#", "topic_filter": "a/#/b", "ldap_filter": "(a=b", "network": "10.0.0.0/33", "client_field": "user",
                "url": "host:80", "regex": "(", "expression": "concat(("}
# What a list element needs besides the key that is tried, or the file does not load at all.
COMPLETE = {"authentication": {"backend": "built_in_database"}, "rewrite": {"source_topic": "a", "re": "a", "dest_topic": "a"},
            "client_attrs_init": {"expression": "clientid", "set_as_attr": "a"}, "wss": {"bind": 0},
            "topics": {"topic": "a"}, "subscription_max_qos_rules": {"topic": {"equals": "a"}}}
# A description that is only a list of words, such as "gzip, zstd or none."
LIST_OF_WORDS = re.compile(r"(^|: )\w+(, \w+)*,? or \w+\.$")


@pytest.fixture(scope="module")
def api():
    with Broker() as b:
        yield Api(b).login()


@pytest.fixture(scope="module")
def schemas(api):
    return api.get("/settings_schema").json


def fields(schema, path=(), wrap=lambda value: value):
    """Yields the path, the schema, and a function that puts a value in its place, for each key."""
    inner = schema.get("x-fields", schema)
    if "properties" in inner:
        for name, field in inner["properties"].items():
            selected = {selector: values["enum"][0] for selector, values in field.get("x-when", {}).items()}
            rest = {**COMPLETE.get(path[-2] if len(path) > 1 else "", {}), **selected}
            yield from fields(field, (*path, name), lambda value, name=name, rest=rest: wrap({**rest, name: value}))
    elif inner.get("x-kind") == "list":
        yield from fields(inner["items"], (*path, "1"), lambda value: wrap([value]))
    elif inner.get("x-kind") == "map":
        yield from fields(inner["additionalProperties"], (*path, "n"), lambda value: wrap({"n": value}))
    else:
        yield path, schema, wrap


def value_outside_type(field):
    """A value of the right kind that the field's type refuses; None if the type is no narrower than the kind."""
    text = field.get("items", field)
    if field["x-kind"] != "choice" and text.keys() & {"enum", "anyOf", "x-words"}:
        return "wrong"
    if field.get("type") == ["object", "array"]:
        return "wrong"
    if "x-placeholders" in text:
        return "${wrong}"
    return WRONG_SYNTAX.get(text.get("x-syntax"))


def value_outside_kind(field):
    return None if field["x-kind"] == "raw" else {"wrong": {}}


def merged(a, b):
    if isinstance(a, dict) and isinstance(b, dict):
        return {**a, **{key: merged(a.get(key), value) for key, value in b.items()}}
    return [merged(a[0], b[0])] if isinstance(a, list) and isinstance(b, list) else b


def errors(folder, settings):
    (folder / "main.conf").write_text(json.dumps(settings, indent=1))
    result = run("check", "-c", "main.conf", cwd=folder)
    assert result.returncode == 1, result.stdout
    return [line for line in result.stdout.splitlines() if line.startswith("error")]


def core_fields(schemas):
    """Without the copies of a section: zones repeat the top level, and wss has all that the other listeners have. Devices need a driver."""
    return [(path, field, wrap) for path, field, wrap in fields(schemas["settings"])
            if path[0] not in ("zones", "devices", "device_templates") and (path[0] != "listeners" or (path[1] == "wss" and "authentication" not in path))]


def test_check_refuses_a_value_of_the_wrong_kind_for_every_key(schemas, tmp_path):
    free_form = ("rules", "users", "method", "actions", "topics")    # their errors show only once the file loads
    tried = [(path, wrap(value_outside_kind(field))) for path, field, wrap in core_fields(schemas)
             if value_outside_kind(field) and not (len(path) > 3 and set(path[2:-1]) & set(free_form))]
    assert len(tried) > 500
    batches = [tried[start:start + 400] for start in range(0, len(tried), 400)]    # a report holds 1,000 issues
    while batches:
        batch, settings = batches.pop(), {}
        for _, one in batch:
            settings = merged(one, settings)
        found = "\n".join(errors(tmp_path, merged_over_selectors(settings, batch))).replace("file.default.", "file.")
        unreported = [(path, one) for path, one in batch if f" {'.'.join(path)}: " not in found]
        assert len(unreported) < len(batch), [path for path, _ in unreported]
        if unreported:    # the section of a feature is read only when the rest of the file loads
            batches.append(unreported)


def test_check_refuses_a_value_of_the_wrong_kind_for_every_key_of_a_device(schemas, tmp_path):
    devices, keys = {}, []
    for path, field, _ in fields(schemas["settings"]["properties"]["devices"], ("devices",)):
        device = schemas["settings"]["properties"]["devices"]["x-fields"]["additionalProperties"]["properties"][path[2]]
        driver = (field.get("x-when") or device.get("x-when") or {"driver": {"enum": ["modbus"]}})["driver"]["enum"][0]
        wrong = functools.reduce(lambda value, name: {name: value}, reversed(path[2:]), {"wrong": {}})
        address = {"endpoint": f"127.0.0.1:{len(keys) + 1}"} if driver == "modbus" else {}
        devices[f"d{len(keys)}"] = {"driver": driver, "topic": f"t{len(keys)}", **address, **wrong}
        keys.append(".".join(("devices", f"d{len(keys)}", *path[2:])))
    found = "\n".join(errors(tmp_path, {"devices": devices}))
    assert len(keys) > 70 and "unknown key" not in found
    assert [key for key in keys if f" {key}: " not in found] == []


def merged_over_selectors(settings, tried):
    """One key's selector or companion is another case's wrong value, which must win."""
    for path, _ in tried:
        at = settings
        for name in path[:-1]:
            at = at[0] if name == "1" else at[name]
        at[path[-1]] = {"wrong": {}}
    return settings


@pytest.mark.slow
def test_check_refuses_a_value_outside_the_type_of_every_key(schemas, tmp_path):
    tried = [(path, wrap(value_outside_type(field))) for path, field, wrap in core_fields(schemas)
             if value_outside_type(field) and path[:4] != ("federation", "links", "n", "ssl")]    # a copy that needs a whole link
    assert len(tried) > 50
    while tried:
        batch = {path[:2] if path[0] != "authentication" else path[0]: (path, one) for path, one in tried}    # one key of each list
        found = "\n".join(errors(tmp_path, functools.reduce(merged, (one for _, one in batch.values()))))
        assert [path for path, _ in batch.values() if f" {'.'.join(path)}" not in found.replace(": ", ".")] == [], found
        tried = [case for case in tried if case not in batch.values()]


def entries(schemas, wrong_value, enable):
    """Yields one connector, action or source for each key that has a wrong value."""
    for part in ("connectors", "actions", "sources"):
        for kind, schema in schemas[part].items():
            for number, (path, field, wrap) in enumerate(fields(schema)):
                is_common = path[0] in ("resource_opts", "fallback_actions", "ssl") and kind != "mqtt"
                if wrong_value(field) and path != ("enable",) and not is_common:
                    yield part, kind, f"e{number}", path, {"enable": enable, **({} if part == "connectors" else {"connector": "c"}),
                                                           **wrap(wrong_value(field))}


@pytest.mark.slow
@pytest.mark.parametrize("wrong_value, enable, at_least", [(value_outside_kind, True, 500), (value_outside_type, False, 80)])
def test_check_refuses_a_wrong_value_for_every_key_of_every_connector(schemas, tmp_path, wrong_value, enable, at_least):
    tried = list(entries(schemas, wrong_value, enable))
    assert len(tried) > at_least
    for start in range(0, len(tried), 150):
        settings = {"connectors": {kind: {"c": {"enable": False}} for kind in schemas["connectors"]}}
        for part, kind, name, _, entry in tried[start:start + 150]:
            settings = merged(settings, {part: {kind: {name: entry}}})
        found = errors(tmp_path, settings)
        assert [(part, kind, path) for part, kind, name, path, _ in tried[start:start + 150]
                if not any(re.search(rf" {part}\.{kind}\.{name}\b.*\b{path[-1]}: ", line) for line in found)] == []


@pytest.mark.slow
def test_rest_refuses_a_value_outside_the_type_of_every_key_of_every_connector(api, schemas):
    for part, kind, name, path, entry in entries(schemas, value_outside_type, False):
        required = {"parameters": {"topic": "t"}} if part == "sources" else {}
        if part == "connectors":
            required = {key: "127.0.0.1:9" for key in ("server", "bootstrap_hosts") if key in schemas[part][kind]["properties"]}
            required |= {"url": "http://127.0.0.1:9"} if kind == "http" else {}
        answer = api.post(f"/{part}", {**merged(required, entry), "type": kind, "name": name})
        assert answer.status == 400 and f"{'.'.join(path)}: " in answer.text, (part, kind, path, answer.text)


def test_a_text_whose_description_lists_its_values_is_an_enumeration(schemas):
    every = [schemas["settings"], *(schema for part in ("connectors", "actions", "sources") for schema in schemas[part].values())]
    assert [path for schema in every for path, field, _ in fields(schema)
            if field["x-kind"] == "string" and LIST_OF_WORDS.search(field["description"]) and not value_outside_type(field)] == []
