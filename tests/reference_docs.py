#!/usr/bin/python3
"""Keeps docs/reference/ in step with the source. It reads C as text, so it needs no build.

connectors.md, devices.md, alarms.md, ctl.md, metrics.md and the header alarm_names.h are generated whole.
In log-events.md and sql-functions.md the first two columns of each table
are generated, and the other columns are written by hand; a new event or function gets a row with TODO, which fails the check.

    reference_docs.py           reports stale and incomplete pages; check_layering.py does so too
    reference_docs.py --write   regenerates the pages
"""
import json
import re
import sys
from functools import cache
from pathlib import Path

from alert_rules import RULES_FILE, rules_file

ROOT = Path(__file__).resolve().parents[1]
PRODUCT = ("auth", "bridge", "broker", "cluster", "conf", "storage")
REGENERATE = "run `./dev docs`, or without a build `python3 tests/reference_docs.py --write`"
TODO = "TODO"

STRING = r'"(?:[^"\\\n]|\\.)*"'
COMMENT_OR_LITERAL = re.compile(STRING + r"|'(?:[^'\\\n]|\\.)'|/\*.*?\*/", re.DOTALL)
TABLE = re.compile(r"(<!-- generated rows: (\w+) -->\n\|.*\n\|.*\n)((?:\|.*\n)*)")


def read_sources(root):
    """The product's C files by path, without comments and line continuations."""
    files = sorted(p for top in PRODUCT for p in (root / top).rglob("*.[ch]"))
    return {p.relative_to(root).as_posix():
            COMMENT_OR_LITERAL.sub(lambda m: " " if m[0].startswith("/*") else m[0], p.read_text()).replace("\\\n", " ")
            for p in files}


@cache
def find_all(pattern, code, flags=0):
    """re.findall() for the searches through every file, which the self-test repeats for each of its changes."""
    return tuple(re.findall(pattern, code, flags))


def string_value(code):
    """The text of adjacent C string literals."""
    return re.sub(r"\\(.)", r"\1", "".join(literal[1:-1] for literal in re.findall(STRING, code)))


# ---- log events ----

LOG_CALL = re.compile(rf'\blog_(warn|error|limited|at)\(((?:{STRING}|[^;"])*)\);')
REFUSAL_CALL = re.compile(rf'\b(?:log_refusal|drop_note)\((?:{STRING}|[^;"])*?"([a-z_]+) \w+=')
# Events whose name is not at the start of a format string: the format's first word, and where the names are in that file.
COMPUTED_EVENTS = {
    ("bridge/rules/gate.c", "%s_invalid"): r'\[GATE_\w+\] = \{ "(\w+)"',
    ("bridge/rules/gate.c", "%s_failed"): r'\[GATE_\w+\] = \{ "(\w+)"',
    ("broker/feature/monitoring/alarms.c", "%s"): r'"(alarm_is_\w+)"',
}


def levels_of_call(function, before_format):
    if function in ("warn", "error"):
        return {"warning" if function == "warn" else "error"}
    named = set(re.findall(r"\bLOG_(DEBUG|INFO|NOTICE|WARN|ERROR)\b", before_format))
    if not named:
        return {"varies"}
    return {word for level, word in (("WARN", "warning"), ("ERROR", "error")) if level in named}


def log_events(sources, problems):
    """Maps each warning and error event to its levels."""
    events = {}
    for path, code in sources.items():
        if path.startswith("broker/lib/base/log."):
            continue
        for name in find_all(REFUSAL_CALL, code):
            events.setdefault(name, set()).add("warning")
        for function, arguments in find_all(LOG_CALL, code):
            before_format, _, rest = arguments.partition('"')
            levels = levels_of_call(function, before_format)
            word = re.match(r'[^ "]*', rest)[0]
            if not levels:
                continue
            if re.fullmatch(r"[a-z]\w*", word):
                names = [word]
            else:
                names = [word.replace("%s", name) for name in re.findall(COMPUTED_EVENTS.get((path, word), "(?!)"), code)]
            if not names:
                problems.append(f"{path}: a log format begins with {word!r}; begin it with the event's name, or add it to "
                                "COMPUTED_EVENTS in tests/reference_docs.py")
            for name in names:
                events.setdefault(name, set()).update(levels)
    return {"log_events": {name: ", ".join(sorted(levels)) for name, levels in events.items()}}


# ---- SQL functions ----

def argument_count(least, most):
    return least if least == most else f"{least} or more" if most == "ANY" else f"{least} to {most}"


def sql_functions(sources):
    """Maps each function table to its functions, and each function to its number of arguments."""
    return {table: {name: argument_count(least, most) for name, least, most in re.findall(r'\{ *"(\w+)",\s*(\d+),\s*(\w+),', rows)}
            for code in sources.values()
            for table, rows in find_all(r"^const struct function (\w+)\[\] = \{(.*?)^\};", code, re.MULTILINE | re.DOTALL)}


def with_current_rows(page, text, tables, problems):
    """The page with one sorted row per name in each table; the hand-written columns are kept."""
    def rebuild(match):
        head, table, rows = match.groups()
        written = dict(re.findall(r"^\| `(\w+)` \|[^|]*\| (.*)$", rows, re.MULTILINE))
        lines = []
        for name, generated in sorted(tables.get(table, {}).items()):
            cells = written.get(name, f"{TODO} | {TODO} |")
            if TODO in cells or not re.fullmatch(r"[^|]*\w[^|]*\|[^|]*\w[^|]*\|", cells.replace(r"\|", "")):
                problems.append(f"{page}: fill in the last two columns of the row | `{name}` | {generated} | ... | ... |")
            lines.append(f"| `{name}` | {generated} | {cells}\n")
        return head + "".join(lines)

    for table in sorted(tables.keys() - {match[2] for match in TABLE.finditer(text)}):
        problems.append(f"{page}: add a table under the line <!-- generated rows: {table} -->")
    return TABLE.sub(rebuild, text)


# ---- connectors ----

PARAMETER = re.compile(rf"\bF\(\s*(\w+),\s*(\w+),\s*(NULL|(?:{STRING}\s*)+),\s*(NULL|{STRING}|IS\([^)]*\)),\s*((?:{STRING}\s*)+)\)")
TYPE_NAMES = {"UINT": "integer", "BOOL": "boolean", "BYTES": "size", "DURATION_S": "duration", "STRINGS": "strings",
              "RAW": "object or array", "TLS": "[TLS](#tls)", "TAGS": "[tags](#tag)", "RECORDS": "[records](#record)",
              "SERIAL": "[section](#rtu)", "LOOP": "[section](#loop)"}
SYNTAX_NAMES = {"CONF_TOPIC_NAME": "topic", "CONF_TOPIC_FILTER": "topic filter", "CONF_URL": "URL"}
# Sections that a connector reads from one of its own keys: the connector types and that key.
NESTED_SECTIONS = {
    "elasticsearch_authentication": (("elasticsearch",), "authentication"),
    "event_hub_authentication": (("azure_event_hub_consumer", "azure_event_hub_producer"), "authentication"),
    "influxdb_parameters": (("influxdb", "aws_timestream"), "parameters"),
    "datalayers_parameters": (("datalayers",), "parameters"),
    "iot_hub_dps": (("azure_iot_hub",), "dps"),
    "iot_hub_identity": (("azure_iot_hub",), "identities[]"),
    "kafka_authentication": (("kafka_consumer", "kafka_producer", "confluent_producer"), "authentication"),
    "kafka_socket": (("kafka_consumer", "kafka_producer", "confluent_producer"), "socket_opts"),
    "disk_log_rotation": (("disk_log",), "rotation"),
    "mongodb_parameters": (("mongodb",), "parameters"),
    "mqtt_static_ids": (("mqtt",), "static_clientids[]"),
    "mqtt_connect_properties": (("mqtt",), "connect_properties"),
    "mqtt_will": (("mqtt",), "will"),
    "mqtt_tcp": (("mqtt",), "tcp"),
    "mqtt_tcp_opts": (("mqtt",), "tcp_opts"),
    "oauth2_settings": (("http",), "oauth2"),
    "redis_parameters": (("redis",), "parameters"),
}
# Sections that several connector types use, and their keys.
SHARED_SECTIONS = {"entra_settings": "entra", "key_vault_settings": "azure_key_vault", "fallback_action": "fallback_actions[]",
                   "edge_settings": "sparkplug.edge_node"}
# Sections below the parameters of an action or source: the connector types and the key.
NESTED_PARAMETERS = {
    "blob_aggregation": (("azure_blob_storage", "azure_data_lake"), "aggregation"),
    "blob_format": (("azure_blob_storage", "azure_data_lake"), "aggregation.container"),
    "blob_schema": (("azure_blob_storage", "azure_data_lake"), "aggregation.container.schema"),
    "kafka_message": (("kafka_producer", "confluent_producer"), "message"),
    "kafka_ext_header": (("kafka_producer", "confluent_producer"), "kafka_ext_headers[]"),
    "kafka_buffer": (("kafka_producer", "confluent_producer"), "buffer"),
    "kafka_topic_mapping": (("kafka_consumer",), "topic_mapping[]"),
    "mqtt_subscription": (("mqtt",), "subscriptions[]"),
    "mqtt_subscribe_properties": (("mqtt",), "subscribe_properties"),
    "rabbitmq_header": (("rabbitmq",), "headers_template[]"),
}
# Sections through which other code reads keys that a connector's own section describes.
PARTIAL_VIEWS = {"diagnosis_address", "diagnosis_transport"}
OF_SOURCES = {"kafka_topic_mapping", "mqtt_subscription", "mqtt_subscribe_properties"}
# Sections of keys that EMQX writes, and where they are accepted.
EMQX_SECTIONS = {"emqx_entry": "every connector, action and source", "emqx_options": "resource_opts", "emqx_parameters": "parameters"}
CONNECTORS_HEAD = """# Connector reference

This page is generated from the source by `./dev docs`; do not edit it. [Rules](../process/rules.md) explains queues,
retries and delivery guarantees.

```hocon
connectors.TYPE.NAME { ... }
actions.TYPE.NAME { connector = NAME, parameters { ... }, resource_opts { ... } }
sources.TYPE.NAME { connector = NAME, parameters { ... } }
```

In an action's templates, `${field}` is a field of the rule's result, and `${.}` is the whole result as JSON.

## TLS

The `ssl` section of every connector has the keys `enable`, `cacertfile`, `certfile`, `keyfile`, `password` and `verify`. They are
described in the [settings reference](../../conf/reference.md), under the `ssl` section of an authenticator.
"""


def parameter_sections(sources, problems):
    """Maps each settings section of bridge/ to its rows (kind, key, default, maximum or IS(...), description)."""
    bridge = {path: code for path, code in sources.items() if path.startswith(("bridge/", "broker/lib/client/", "conf/settings/features/"))}
    macros = {path: dict(find_all(r"^#define (\w+)\(F\)(.*)$", code, re.MULTILINE)) for path, code in bridge.items()}
    shared = {name: rows for path in macros if path.endswith(".h") for name, rows in macros[path].items()}
    sections = {}
    for path, code in bridge.items():
        visible = {**shared, **macros[path]}
        for tag, macro in find_all(r"^CONF_SECTION(?:_SCHEMA)?\((\w+), (\w+)\)", code, re.MULTILINE):
            rows = re.sub(r"\b(\w+)\(F\)", lambda m: visible[m[1]], visible[macro])
            sections[tag] = PARAMETER.findall(rows)
            if len(sections[tag]) != len(re.findall(r"\bF\(", re.sub(STRING, "", rows))):
                problems.append(f"{path}: a row of {macro} is not F(TYPE, key, literal, literal, literal)")
    return sections


def type_text(kind, narrowing):
    """A row's type in words, from its kind and the members of IS(...)."""
    members = {name: string_value(value) or value for name, value in re.findall(rf"\.(\w+) = ({STRING}|\w+)", narrowing)}
    text = SYNTAX_NAMES.get(members.get("syntax", ""), TYPE_NAMES.get(kind, kind.lower()))
    if "one_of" in members and kind != "RAW":
        text = ", ".join(f"`{word}`" for word in members["one_of"].split()) + (" or a placeholder" if "or_placeholder" in members else "")
    notes = [f"{bound.replace('_', ' ')} {members[bound]}" for bound in ("at_least", "at_most") if bound in members]
    notes += ["required"] if "required" in members else []
    notes += ["with `{} = {}`".format(*members["when"].replace(" ", " | ").split("="))] if "when" in members else []
    return "; ".join([text, *notes])


def parameter_table(heading, rows):
    lines = [f"\n{heading}\n\n| key | type | default | description |\n|---|---|---|---|"]
    for kind, key, default, narrowing, text in rows:
        default = string_value(default)
        cells = (f"`{key}`", type_text(kind, narrowing), f"`{default}`" if default else "", string_value(text))
        lines.append("| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |")
    return "\n".join(lines) + "\n"


def connector_types(sources):
    """The fields of each struct connector_type, sorted by name."""
    bodies = [body for code in sources.values()
              for body in find_all(r"^const struct connector_type \w+ = \{(.*?)^\};", code, re.MULTILINE | re.DOTALL)]
    macros = dict(pair for code in sources.values()
                  for pair in find_all(r"^#define (\w+_CONNECTOR)\(name_, title_\)(.*)$", code, re.MULTILINE))
    bodies += [macros[macro].replace("= #name_", f'= "{name}"').replace("title_", title) for code in sources.values()
               for macro, name, title in find_all(rf"^(\w+_CONNECTOR)\((\w+), ({STRING})\);", code, re.MULTILINE)]
    types = [{key: string_value(value) or value for key, value in re.findall(rf"\.(\w+)\s*=\s*({STRING}|\w+)", body)} for body in bodies]
    return sorted(types, key=lambda fields: fields["name"])


def connectors_page(sources, problems):
    sections = parameter_sections(sources, problems)
    unused = set(sections) - PARTIAL_VIEWS

    def table(heading, tag):
        tag = tag if tag in sections else re.sub(r"_(schema|settings)$", "", tag)
        unused.discard(tag)
        return parameter_table(heading, sections[tag])

    page = CONNECTORS_HEAD + table("## Keys of every connector, action and source", "conduit_common")
    page += table("## resource_opts", "conduit_options")
    for tag, key in SHARED_SECTIONS.items():
        if tag in sections:
            page += table(f"## {key}", tag)
    for fields in connector_types(sources):
        name = fields["name"]
        page += f"\n## {name}\n\n{fields['title']}."
        page += f" The default `inflight_window` is {fields['inflight']}.\n" if "action" in fields and "inflight" in fields else "\n"
        page += table(f"### connectors.{name}.NAME", fields["server"])
        for tag, (types, key) in NESTED_SECTIONS.items():
            if name in types and tag in sections:
                page += table(f"### connectors.{name}.NAME.{key}", tag)
        for role in ("action", "source"):
            if role in fields:
                page += table(f"### {role}s.{name}.NAME.parameters", fields[role])
        for tag, (types, key) in NESTED_PARAMETERS.items():
            if name in types and tag in sections:
                page += table(f"### {'sources' if tag in OF_SOURCES else 'actions'}.{name}.NAME.parameters.{key}", tag)
    for tag, place in EMQX_SECTIONS.items():
        if tag in sections:
            page += table(f"## EMQX keys accepted in {place}", tag)
    problems += [f"the settings section {tag} belongs to no connector type; add it to NESTED_SECTIONS in tests/reference_docs.py"
                 for tag in sorted(unused)]
    return page


# ---- devices ----

DEVICE_ROWS = "bridge/devices/rows.h"
# The lists of rows: the heading of each, and its place in the settings.
DEVICE_SECTIONS = {"DEVICE_ROWS": ("Device", "devices.NAME"), "SERIAL_ROWS": ("rtu", "devices.NAME.rtu"), "TAG_ROWS": ("Tag", "devices.NAME.tags.NAME"),
                   "LOOP_ROWS": ("loop", "devices.NAME.tags.NAME.loop"), "RECORD_ROWS": ("Record", "devices.NAME.records.NAME")}
DEVICES_HEAD = """# Device reference

This page is generated from the source by `./dev docs`; do not edit it. [Devices](../connect/devices.md) has examples.
A duration has a unit, and is from 10ms to 24h. The keys of a tag are also the columns of a `tags_file`.
"""


def device_rows(code: str) -> dict[str, list[tuple[str, ...]]]:
    """Maps each list of DEVICE_ROWS to its rows, as parameter_sections() has them."""
    macros = dict(re.findall(r"^#define (\w+_ROWS)\(F\)(.*)$", code.replace("\\\n", " "), re.MULTILINE))
    lists = {name: PARAMETER.findall(rows) for name, rows in macros.items()}
    if any(len(lists[name]) != len(re.findall(r"\bF\(", re.sub(STRING, "", rows))) for name, rows in macros.items()):
        sys.exit(f"{DEVICE_ROWS}: a row is not F(KIND, key, literal, IS(...), literal)")
    return lists


def devices_page(sources: dict[str, str]) -> str:
    lists = device_rows(sources[DEVICE_ROWS])
    return DEVICES_HEAD + "".join(parameter_table("## {}\n\n`{}`".format(*DEVICE_SECTIONS[name]), rows) for name, rows in lists.items())


# ---- ctl ----

TEXT = rf"((?:{STRING}\s*)+)"
CTL_HEAD = """# Commands of ctl

This page is generated from the source by `./dev docs`; do not edit it.

```
mainspring ctl [--data DIR | -c FILE] COMMAND [--json] [--here]
```

`ctl` runs on the node's machine, and has EMQX's commands and output. Name the data directory or the configuration file if they are not the default.
`ctl help WORD` lists the commands that begin with that word.

- The exit code is 1 if a command fails. As in EMQX, showing a client that does not exist, or its subscriptions, prints `Not Found.` and exits with 0.
  Errors go to standard output, and the hint after `Not Found.` to standard error.
- `--json` prints the command's own document, or `{ "ok", "text" }`.
- A command whose last option is `--dry-run` prints its consequences on standard error. With that option, it prints them and changes nothing.
- In a cluster, lists of clients, subscriptions, topics, listeners, alarms, traces and log levels cover all nodes. So do changes of listeners, traces and log
  levels. If a node refuses such a change or does not answer, `ctl` names it and exits with 1; the other nodes keep the change.
  For a trace or a log level, the local node then has the alarm `cluster_change_incomplete` until the nodes agree again, or until it restarts.
  Every node [checks a listener first](../deploy/clustering.md#keep-the-nodes-alike), so a refusal there changes nothing.
  `--here` restricts a command to the local node.
- A list shows about 20,000 rows for each worker, and counts the rest.
- A path may be relative, and an input may be `/dev/stdin`. If the node may not open a file, `ctl` [does so with your rights](../start/install.md#the-systemd-unit).

`ctl` talks to `<data>/ctl.sock`, which also serves the whole REST API without a login. The header `X-Exit-Code` has the exit code of a command:

```
curl --unix-socket data/ctl.sock http://node/api/v5/ctl -d '["clients", "list"]'
```
"""


def table_row(*cells):
    return "| " + " | ".join(cell.replace("|", r"\|") for cell in cells) + " |\n"


def ctl_page(sources, problems):
    macros = dict(re.findall(rf"^#define (\w+) +({STRING})$", sources["broker/ctl/command.h"], re.MULTILINE))
    table = re.search(r"struct ctl_command commands\[\] = \{(.*?)^\};", sources["broker/ctl/command.c"], re.MULTILINE | re.DOTALL)[1]
    table = re.sub(rf"{STRING}|\w+", lambda word: macros.get(word[0], word[0]), table)
    rows = re.findall(rf"\{{\s*{TEXT},\s*{TEXT},\s*{TEXT},", table)
    if len(rows) != re.sub(STRING, "", table).count("{"):
        problems.append("broker/ctl/command.c: a row of the commands does not begin with three literals")
    groups = {}
    for words, parameters, text in (map(string_value, row) for row in rows):
        usage = f"{words} {parameters}".strip()
        groups.setdefault(words.split()[0], []).append(table_row(f"`{usage}`", re.sub(r"(?<!`)<\w+>", r"`\g<0>`", text)))
    return CTL_HEAD + "".join(f"\n## {word}\n\n| command | effect |\n|---|---|\n{''.join(lines)}" for word, lines in sorted(groups.items()))


# ---- metrics ----

METRICS_HEAD = """# Metrics

This page is generated from the source by `./dev docs`; do not edit it. [Monitoring](../operate/monitoring.md) says how to collect the metrics.

The tables have the names that `ctl broker metrics`, `ctl broker stats` and the REST API use. In Prometheus, a name begins with `emqx_`, and has `_` for each dot:
`messages.received` is `emqx_messages_received`. A counter rises until the node restarts, and a gauge is a present value.

| page below `/api/v5/prometheus/` | has |
|---|---|
| `stats` | the tables below but the last, and `_count` and `_max` of each figure of `ctl broker stats` |
| `auth` | `authn_*`, `authz_*` and `banned_count` |
| `data_integration` | `rule_*`, `action_*` and `connector_*`, with the label `id`: the figures of their `/metrics` routes |
| `topic_metrics`, `schema_validation`, `message_transformation` | the counters of each watched topic, validation and transformation |
"""
METRIC_TYPE = '"(counter|gauge)"'


def metrics_page(root, sources):
    def table(heading, rows):
        return f"\n## {heading}\n\n| metric | type | meaning |\n|---|---|---|\n" + "".join(table_row(f"`{name}`", *rest) for name, *rest in rows)

    def series(code):
        """Rows of tables and arguments of calls, in which a name, a type and a text follow each other."""
        found = re.findall(rf'"(\w+)",\s*(?:"\w+",\s*\d+,\s*)?{METRIC_TYPE},\s*{TEXT}', code)
        return [(name, kind, string_value(text)) for name, kind, text in found]

    base, folder = root / "broker/lib/base", "broker/admin/metrics/"
    code = sources[folder + "prometheus.c"]
    renamed = dict(re.findall(r'\{ METRIC_(\w+), "(\w+)" \}', code))
    groups = {}
    for macro, symbol, name, text in re.findall(rf'^(METRIC|GAUGE)\((\w+),\s*"([^"]+)",\s*{TEXT}\)', (base / "metrics.def").read_text(), re.MULTILINE):
        note = f" In Prometheus: `emqx_{renamed[symbol]}`." if symbol in renamed else ""
        groups.setdefault(name.split(".")[0], []).append((name, "gauge" if macro == "GAUGE" else "counter", string_value(text) + note))
    times = re.findall(rf'^HISTOGRAM\(\w+,\s*"([^"]+)",\s*{TEXT}\)', (base / "histogram.def").read_text(), re.MULTILINE)
    node = series(code + sources[folder + "figures_node.c"] + sources[folder + "figures_watch.c"])
    logins = [row for row in node if row[0].startswith(("authn_", "banned_"))]
    logins += [(name, "gauge" if name.endswith(("enable", "status", "count")) else "counter", string_value(text))
               for name, text in re.findall(rf'\{{ "(authz_\w+)",\s*{TEXT}\}}', code)]
    sites = [(f"federation_site_{name}", *rest) for name, *rest in series(sources[folder + "prometheus_federation.c"])]
    backlogs = [(name, "gauge", string_value(text))
                for name, text in re.findall(rf'"(durable_filter_\w+)",\s*"\w+",\s*{TEXT}', sources[folder + "prometheus_backlogs.c"])]
    return (METRICS_HEAD + "".join(table(word, rows) for word, rows in sorted(groups.items()))
            + table("Durations, in Prometheus only", [(name.replace(".", "_") + "_seconds", "histogram", string_value(text)) for name, text in times])
            + table("The node, in Prometheus only", [row for row in node if row not in logins])
            + table("Backlogs by `filter`, in Prometheus only", backlogs)
            + table("Sites, in Prometheus only", sites) + "\nA gateway has the series of its links as `federation_link_*`.\n"
            + table("Logins and access rules, in Prometheus only", logins))


# ---- all pages ----

ALARMS_HEAD = """# Alarms

This page is generated from the source by `./dev docs`; do not edit it. `mainspring ctl alarms list`, `GET /alarms` and the dashboard show the active
alarms. They can reach [Prometheus](../operate/monitoring.md) and [PagerDuty](../azure/event-hubs.md#pagerduty).

| alarm | severity | what to do |
|---|---|---|
"""


def alarm_rows(root):
    """(names, severity, effect and remedy) of each row."""
    text = (root / "broker/lib/base/alarms.def").read_text()
    rows = re.findall(rf"^ALARM\(({STRING}), (\w+), ({STRING}),\s*({STRING})\)$", text, re.M)
    if len(rows) != len(re.findall(r"^ALARM\(", text, re.M)):
        sys.exit("broker/lib/base/alarms.def: a row cannot be read; write each text as one string literal")
    return [(json.loads(names), severity.lower(), " ".join(filter(None, (json.loads(effect), json.loads(remedy)))))
            for names, severity, effect, remedy in rows]


def alarms_page(root):
    return ALARMS_HEAD + "".join(f"| {', '.join(f'`{name}`' for name in names.split())} | {severity} | {advice} |\n"
                                 for names, severity, advice in alarm_rows(root))


ALARM_NAMES_HEAD = """#pragma once
/*
 * alarm_names.h - a macro for each kind of alarm, so that the compiler checks its name. `./dev docs` makes this file from alarms.def.
 *
 *      alarm_activate(ALARM_DISK_STALLED, ...);
 *      snprintf(name, sizeof(name), ALARM_CLUSTER_NODE_DOWN "/%s", node);
 *
 * Include it only in .c files, since each new alarm compiles them again.
 */

/* clang-format off */
"""


def alarm_names_header(root: Path) -> str:
    kinds = sorted({re.split("[/:]", name)[0] for names, _, _ in alarm_rows(root) for name in names.split()})
    return ALARM_NAMES_HEAD + "".join(f'#define ALARM_{kind.upper()} "{kind}"\n' for kind in kinds)


def current_pages(root, sources):
    """Returns what each page should contain, and the problems that regenerating does not solve."""
    problems = []
    pages = {"docs/reference/connectors.md": connectors_page(sources, problems), "docs/reference/alarms.md": alarms_page(root),
             "docs/reference/ctl.md": ctl_page(sources, problems), "docs/reference/metrics.md": metrics_page(root, sources),
             "docs/reference/devices.md": devices_page(sources), "broker/lib/base/alarm_names.h": alarm_names_header(root),
             RULES_FILE: rules_file((root / RULES_FILE).read_text(), alarm_rows(root))}
    for page, tables in (("docs/reference/log-events.md", log_events(sources, problems)),
                         ("docs/reference/sql-functions.md", sql_functions(sources))):
        pages[page] = with_current_rows(page, (root / page).read_text(), tables, problems)
    return pages, problems


def offences(root, sources=None):
    pages, problems = current_pages(root, sources or read_sources(root))
    return [f"{page} is out of date: {REGENERATE}" for page, text in pages.items() if (root / page).read_text() != text] + problems


def self_test():
    """Changes the real source in memory, and expects each change to be reported."""
    sources = read_sources(ROOT)
    function = '\nconst struct function sql_term_functions[] = {\n    { "made_up", 1, 2, false, 0, fn },\n};\n'
    cases = (
        ("broker/main.c", r"\Z", 'log_warn(NULL, "made_up a=%d", 1);', "| `made_up` | warning |"),
        ("broker/main.c", r"\Z", 'log_limited(LOG_ERROR, &c,\n "made_up");', "| `made_up` | error |"),
        ("broker/main.c", r"\Z", 'log_error(NULL, "%s", name);', "a log format begins with '%s'"),
        ("broker/main.c", r"\Z", 'log_limited(LOG_INFO, NULL, "made_up");', None),
        ("storage/db/wal_check.c", "wal_damaged", "wal_check_failed", "log-events.md is out of date"),
        ("storage/db/wal_check.c", r"\Z", function, "| `made_up` | 1 to 2 |"),
        ("broker/ctl/command.c", "Alias of broker metrics", "Another text", "ctl.md is out of date"),
        ("broker/admin/metrics/prometheus.c", "vm_cpu_idle", "vm_cpu_free", "metrics.md is out of date"),
        ("bridge/connectors/pgsql.c", "127.0.0.1:5432", "db:5432", "connectors.md is out of date"),
        ("bridge/connectors/pgsql.c", r"\Z", "CONF_SECTION(made_up, SERVER)\n", "made_up belongs to no connector type"),
    )
    wrong = 0
    for path, pattern, replacement, expected in cases:
        found = offences(ROOT, {**sources, path: re.sub(pattern, lambda _: replacement, sources[path])})
        if not (any(expected in message for message in found) if expected else found == []):
            wrong += 1
            print(f"{replacement!r}: expected {expected}, found {found}")
    print(f"{len(cases)} changes, {wrong} judged wrongly")
    return 1 if wrong else 0


def main():
    if sys.argv[1:] == ["--self-test"]:
        return self_test()
    if sys.argv[1:] == ["--write"]:
        for page, text in current_pages(ROOT, read_sources(ROOT))[0].items():
            if not (ROOT / page).exists() or (ROOT / page).read_text() != text:    # a header that is touched is compiled again
                (ROOT / page).write_text(text)
    found = offences(ROOT)
    print("\n".join(found or ["docs/reference is up to date"]))
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
