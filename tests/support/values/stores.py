"""The ways in which the targets of contract_targets.py store a value. A record has the value's number `n`, and the value `v`."""
import csv
import io
import json
import math

from support.azure.lake import aggregated, parquet
from support.azure.services import events_of, rows_of
from support.servers.contract_targets import TARGETS
from support.values.edges import FLOATS, INTEGERS, single

DOCUMENT = '"""{"n": ${n}, "text": "${v}", "whole": ${.}}"""'


class Store:
    """An action of the target `label`. `kinds` None: it gets values of every type."""

    def __init__(self, label, form="", kinds=None, holds=lambda value: True):
        self.label, self.form, self.kinds, self.holds = label, form, kinds, holds
        self.name = "_".join(["values", label, *form.replace("(", " ").split()[:2]]).replace(")", "").replace(",", "")
        self.id = f"{TARGETS[label].type}:{self.name}"

    def takes(self, value):
        return self.kinds is None or value.kind in self.kinds

    def parameters(self, target):
        raise NotImplementedError

    def read(self, target):
        """(n, what the store has) of each row."""
        raise NotImplementedError

    def matches(self, value, got):
        return value.matches(got)


class Documents(Store):
    """A JSON template, which has the value both as text and as JSON."""
    READERS = {"elasticsearch": lambda t, name: map(json.loads, t.documents[name]),
               "mongodb": lambda t, name: t.server.db[name].find(),
               "monitor": lambda t, name: rows_of(t.server, name),
               "pagerduty": lambda t, name: (event["payload"]["custom_details"] for event in events_of(t.server, name)),
               "disk_log": lambda t, name: (json.loads(line) for file in (t.folder / name).glob("log") for line in file.read_bytes().splitlines())}

    def parameters(self, target):
        parameters = target.prepare(self.name)
        for own in ('"""{"v":"${v}"}"""', '"""{"v": ${v}}"""', '"""{"place": "${place}", "v": "${v}"}"""', '"${v}"'):
            if own in parameters:
                return parameters.replace(own, DOCUMENT.replace("{", '{"place": "ok", ', 1))
        raise AssertionError(f"{self.label} has an unknown template")

    def read(self, target):
        reader = self.READERS.get(self.label, lambda t, name: map(json.loads, t.read(name)))
        return [(document["n"], document) for document in reader(target, self.name)]

    def matches(self, value, got):
        v = got["whole"]["v"]
        return value.matches_text(got["text"]) and value.matches(int(str(v)) if type(v).__name__ in ("Int64", "Decimal128") else v)


class Column(Store):
    """`form` is the type of a column of PostgreSQL or MySQL."""

    def parameters(self, target):
        target.server.query(f"CREATE TABLE {self.name} (n int, v {self.form})")
        return f'sql = "INSERT INTO {self.name} VALUES (${{n}}, ${{v}})"'

    def read(self, target):
        if self.label == "mysql":
            as_text = f"hex(CONVERT({'CAST(v AS double)' if self.form == 'float' else 'v'} USING utf8mb4))"
        else:
            as_text = "encode(convert_to(v::text, 'UTF8'), 'hex')"
        rows = target.server.query(f"SELECT n, coalesce({as_text}, '-') FROM {self.name}")
        return [(int(n), None if text == "-" else bytes.fromhex(text).decode()) for n, text in rows]

    def matches(self, value, got):
        if value.kind == "null" or got is None:
            return value.matches(got)
        if value.kind == "bool" and self.label == "mysql":
            return got == str(int(value.value))
        if self.form in ("real", "float"):
            return single(float(got)) == single(value.value)
        return value.matches_text(got)


class InfluxField(Store):
    FIELDS = {"typed": "${v}", "integer": "${v}i", "string": '\\"${v}\\"'}

    def parameters(self, target):
        """A field keeps its first type, so each type has a measurement."""
        return f'write_syntax = "{self.name}_${{type}} n=${{n}}i,v={self.FIELDS[self.form]}"'

    def read(self, target):
        rows = (dict(zip(series["columns"], row, strict=True)) for kind in ("number", "bool", "text")
                for series in target.server.query(f"SELECT * FROM {self.name}_{kind}") for row in series["values"])
        return [(row["n"], row.get("v")) for row in rows]

    def matches(self, value, got):
        if value.kind in INTEGERS and self.form == "typed":
            return type(got) in (int, float) and float(got) == value.value
        return value.matches_text(got) if self.form == "string" and got is not None else value.matches(got)


class LakeFile(Store):
    """`form` is csv, json_lines, or the Avro type of a Parquet column, which DuckDB reads."""

    def parameters(self, target):
        limits = "time_interval = 1s"
        container = (aggregated(f"type = {self.form}, compression = none", limits) if self.form in ("csv", "json_lines") else
                     parquet({"n": "int", "v": ["null", self.form]}, limits))
        return f'container = contract, blob = "{self.name}/${{epoch}}-${{first_seq}}", {container}'

    def read(self, target):
        lake = target.server
        if self.form in ("csv", "json_lines"):
            texts = [lake.read("contract", blob["name"]).decode() for blob in lake.blobs("contract", f"{self.name}/")]
            return [(int(row["n"]), row["v"]) for text in texts for row in (
                csv.DictReader(io.StringIO(text, newline="")) if self.form == "csv" else map(json.loads, text.split("\n")[:-1]))]
        files = lake.download("contract", f"{self.name}/")
        rows = lake.readers.duckdb(f"SELECT n, CAST({'CAST(v AS double)' if self.form in ('float', 'double') else 'v'} AS text) AS v "
                                   f"FROM read_parquet({files})") if files else []
        return [(row["n"], row["v"]) for row in rows]

    def matches(self, value, got):
        if self.form == "json_lines" or got is None:
            return value.matches(got)
        if self.form == "csv" and value.kind == "null":
            return got == ""
        if self.form in ("float", "double") and value.kind in INTEGERS:
            return float(got) == value.value
        return single(float(got)) == single(value.value) if self.form == "float" else value.matches_text(got)


def within(kind):
    low, high = INTEGERS[kind]
    return lambda value: value.kind == "null" or low <= value.value <= high


def has_exact_double(value):
    return value.kind not in INTEGERS or abs(value.value) <= 2**53


def has_float32(value):
    return value.kind != "f64" or 0 < abs(single(value.value)) < math.inf


WHOLE, REAL, NUMBERS = {*INTEGERS, "null"}, {*FLOATS, "null"}, {*INTEGERS, *FLOATS, "null"}
TYPED = {"pgsql", "timescale", "mysql", "influxdb", "lake"}
STORES = [
    *(Documents(label) for label in TARGETS if label not in TYPED),
    Column("pgsql", "text"), Column("pgsql", "int", WHOLE, within("i32")), Column("pgsql", "numeric", NUMBERS),
    Column("pgsql", "real", REAL, has_float32), Column("pgsql", "float8", REAL), Column("pgsql", "boolean", {"bool", "null"}),
    Column("pgsql", "timestamptz", {"time", "null"}), Column("timescale", "bigint", WHOLE, within("i64")),
    Column("mysql", "text charset utf8mb4"), Column("mysql", "int", WHOLE, within("i32")), Column("mysql", "bigint unsigned", WHOLE, within("u64")),
    # MySQL compares before it rounds, so it refuses the shortest digits of the largest float32. It takes no time with a zone.
    Column("mysql", "float", REAL, lambda value: has_float32(value) and abs(value.value or 0) < 3.4e38),
    Column("mysql", "double", REAL), Column("mysql", "boolean", {"bool", "null"}),
    Column("mysql", "datetime(3)", {"time", "null"}, lambda value: value.kind == "null"),
    InfluxField("influxdb", "typed", holds=has_exact_double), InfluxField("influxdb", "integer", WHOLE, within("i64")), InfluxField("influxdb", "string"),
    LakeFile("lake", "csv"), LakeFile("lake", "json_lines"), LakeFile("lake", "string"), LakeFile("lake", "int", WHOLE, within("i32")),
    LakeFile("lake", "long", WHOLE, within("i64")), LakeFile("lake", "float", REAL, has_float32), LakeFile("lake", "double", NUMBERS, has_exact_double),
    LakeFile("lake", "boolean", {"bool", "null"}),
]
