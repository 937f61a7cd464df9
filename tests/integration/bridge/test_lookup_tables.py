"""Lookup tables from a file and from the REST API, and tests of statements over several messages."""
import base64
import json
import random

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok
from support.nodes.data_path import DataPath
from support.nodes.federation_peers import client, send_all
from support.waiting import eventually

JOIN = 'SELECT a.line AS line, a.max_temp + 1 AS limit FROM "t/+" LEFT JOIN assets a ON a.asset_id = topic(2)'


def looked_up(api, key):
    return api.post("/rule_test", {"sql": JOIN, "context": {"topic": f"t/{key}"}}).json


@pytest.mark.slow
def test_a_file_is_followed_and_a_bad_one_is_refused_whole(tmp_path):
    file = tmp_path / "assets.csv"
    file.write_bytes('Assets of hall 1\r\n\r\nAsset ID;Line;Max Temp\r\n007;"Süd; 1";61,5\r\n8;0042;\r\n'.encode("utf-8-sig"))
    with DataPath(f'rule_engine.lookup_tables.assets {{ file = "{file}", key = asset_id, numbers = [max_temp] }}') as b:
        assert looked_up(b.api, "007") == {"line": "Süd; 1", "limit": 62.5}
        assert looked_up(b.api, "8") == {"line": "0042", "limit": None}
        assert looked_up(b.api, "7") == {"line": None, "limit": None}
        assert b.api.put("/lookup_tables/assets/rows/9", {}).status == 409
        assert types_of(b.api, "assets") == {"Line": "text", "Max Temp": "number"}

        file.write_text("asset_id,line,max_temp\n9,north,70\n")
        eventually(lambda: looked_up(b.api, "9") == {"line": "north", "limit": 71})
        for row, cause in (("9,east,1", 'line 3: an earlier row has the same key, "9"'), ("10,east,70 °C", "line 3: max_temp is"),
                           ("11,east,1,5", "line 3: the row has 4 fields")):
            file.write_text(f"asset_id,line,max_temp\n9,west,70\n{row}\n")
            eventually(lambda: cause in b.alarms().get("lookup_table_invalid/assets", ""))
        b.restart()
        assert looked_up(b.api, "9")["line"] == "north"

        sql = 'SELECT payload.v - lag(payload.v) OVER () AS step FROM "t"'
        contexts = [{"topic": "t", "payload": json.dumps({"v": v})} for v in (1, 4)]
        assert b.api.post("/rule_test", {"sql": sql, "contexts": contexts}).json == [{"step": None}, {"step": 3}]


@pytest.mark.slow
def test_a_last_value_stream_fills_a_table():
    with DataPath("streams.enable = true\nrule_engine.lookup_tables.assets { stream = assets, key = asset_id }") as b:
        eventually(lambda: "its stream does not exist" in b.alarms().get("lookup_table_invalid/assets", ""))
        assert b.api.post("/streams", {"name": "assets", "topic_filter": "assets", "is_lastvalue": True}).status == 200
        b.publish("7", ("assets", {"line": "old", "max_temp": 1}), ("assets", {"line": "north", "max_temp": 70}))
        b.publish("8", ("assets", {"line": "south", "max_temp": 5}))
        eventually(lambda: looked_up(b.api, "8") == {"line": "south", "limit": 6})
        b.publish("8", ("assets", ""))
        eventually(lambda: looked_up(b.api, "8") == {"line": None, "limit": None})
        b.restart()
        eventually(lambda: looked_up(b.api, "7") == {"line": "north", "limit": 71})
        assert looked_up(b.api, "8") == {"line": None, "limit": None} and not b.alarms().get("lookup_table_invalid/assets")


FROM_STREAM = "streams.enable = true\nrule_engine.lookup_tables.assets { stream = assets, key = asset_id }\n"
BY_TOPIC = {"name": "assets", "topic_filter": "assets/a/+", "key_expression": "nth(3, tokens(message.topic, '/'))"}


@pytest.mark.slow
def test_the_first_message_after_a_start_finds_the_table_of_a_stream():
    rule = f'rule_engine.rules.r {{ sql = """{JOIN}""", actions = [{{ function = republish, args {{ topic = out, payload = "${{line}}" }} }}] }}'
    with DataPath(FROM_STREAM + rule) as b:
        assert b.api.post("/streams", {**BY_TOPIC, "data_retention_period": "infinity"}).status == 200
        with client(b, "erp") as c:
            assert max(send_all(c, [(f"assets/a/{i}", json.dumps({"line": i, "manual": "x" * 50_000})) for i in range(400)])) < 0x80
        b.stop()
        Broker.start(b)    # without the login to the API, which takes time
        with client(b, "plc", "out") as c:
            c.publish("t/399", "", 0)
            assert c.message().payload == b"399"


@pytest.mark.slow
def test_a_row_ends_with_the_retention_of_its_message():
    with DataPath(FROM_STREAM) as b:
        assert b.api.post("/streams", {**BY_TOPIC, "data_retention_period": "10m"}).status == 200
        b.publish("erp", ("assets/a/old", {"line": "north", "max_temp": 1}))
        eventually(lambda: looked_up(b.api, "old").get("line") == "north")
        b.advance_clock(601)
        b.publish("erp", ("assets/a/new", {"line": "south", "max_temp": 1}))
        b.hurry_until(lambda: [looked_up(b.api, key)["line"] for key in ("old", "new")] == [None, "south"])


def test_a_point_that_may_separate_thousands_is_not_guessed():
    with DataPath() as b:
        def imported(text):
            answer = b.api.post("/lookup_tables/a/import", text, key_column="id", numbers="max")
            return b.api.get("/lookup_tables/a/rows/1").json["max"] if answer.status == 204 else answer.json["message"]

        assert 'line 3: max is "1.250"; remove the point' in str(imported(b"id;max\n2;900\n1;1.250\n"))
        for text in (b"id;max\n1;1.250\n2;18.5\n", b"id;max\n1;1.250\n2;-0.125\n", b"id;max\n1;1,250\n", b"id,max\n1,1.250\n"):
            assert imported(text) == 1.25, text


# The file, its rows or a part of the refusal, and a part of the warning.
SAVED = [
    ("device;max;line\r\nRührer;1;Süd\r\n".encode(), [{"device": "Rührer", "max": 1, "line": "Süd"}], None),
    ("device;max\r\na;1\r\nMísič;1\r\n".encode("cp1250"), "line 3 is not UTF-8", None),
    (b"device,max\n#1,1\n# a comment\n#2,2\np3,3\n", [{"device": d, "max": m} for d, m in (("#1", 1), ("#2", 2), ("p3", 3))], "is read as a row"),
    (b"device\tmax\na\t1.250\nb\t900\n", 'line 2: max is "1.250"; remove the point', None),
    (b"device\tmax\na\t80,5\nb\t1,250\n", [{"device": "a", "max": 80.5}, {"device": "b", "max": 1.25}], None),
    (b'device,max\na,1.250\nb,"80,5"\n', 'line 2: max is "1.250"; remove the point', None),
    (b"device,max\na,1.250\nb,1.250.000\n", 'line 2: max is "1.250"; remove the point', None),
    (b"Device;Press 4;Hall 2\n;;\nline;device;max\nx;a;1\n", [{"line": "x", "device": "a", "max": 1}], "the text above it"),
    (b"device;max\na;1,250\n", [{"device": "a", "max": 1.25}], "read as a decimal mark"),
    (b"device,max\na,18446744073709551615\n", [{"device": "a", "max": 18446744073709551615}], None),
    (b'device;"Line\r\n(hall)";max\na;b;1\n', [{"device": "a", "Line (hall)": "b", "max": 1}], None),
    (b"#,device,max\n1,a,2\n", [{"#": "1", "device": "a", "max": 2}], None),
    (b"Device,\ndevice,max\ndevice,2\ndevice,max\n", [{"device": "device", "max": 2}], "the text above it"),
    (b",device,max\n0,a,2\n", [{"device": "a", "max": 2}], "column 1 has a value and no heading"),
]


def test_a_table_is_read_as_it_was_saved_or_refused_with_the_line():
    with DataPath() as b:
        for text, expected, warning in SAVED:
            answer = b.api.post("/lookup_tables/a/import", text, key_column="device", numbers="max")
            if isinstance(expected, str):
                assert answer.status == 400 and expected in answer.json["message"], text
                continue
            assert answer.status == 204 and b.api.get("/lookup_tables/a/rows").json["data"] == expected, text
            told = answer.headers.get("x-import-warning")
            assert warning in told if warning else told is None, text


def types_of(api, name):
    return next(table["columns"] for table in api.get("/lookup_tables").json if table["name"] == name)


def test_an_edit_and_a_new_upload_keep_the_types_of_the_columns():
    def upload(text, **query):
        return b.api.post("/lookup_tables/a/import", text.encode(), key_column="id", **query)

    def edit(**row):
        answer = b.api.put("/lookup_tables/a/rows/1", row)
        return b.api.get("/lookup_tables/a/rows/1").json if answer.status == 204 else answer.json["message"]

    with DataPath() as b:
        assert upload("id;Max Temp;line;on\n1;80,5;007;yes\n", numbers="max_temp", columns="on:boolean").status == 204
        types = {"on": "boolean", "Max Temp": "number", "line": "text"}
        assert types_of(b.api, "a") == types
        assert edit(max_temp="", on="false") == {"id": "1", "max_temp": None, "on": False}
        b.restart()
        assert edit(max_temp="85,5")["max_temp"] == 85.5    # no row has a number now
        assert edit(max_temp="85 °C").startswith('row "1": max_temp is "85 °C"')
        assert "remove the comma" in edit(max_temp="1,250")
        assert "line has the type number, and the column's is text" in edit(line=7)
        assert edit(limits=[1, 2])["limits"] == [1, 2] and types_of(b.api, "a") == {**types, "limits": "json"}

        assert upload("id,max_temp,line,on\n1,90,008,no\n2,,009,\n").status == 204
        rows = [{"id": "1", "max_temp": 90, "line": "008", "on": False}, {"id": "2", "max_temp": None, "line": "009", "on": None}]
        assert b.api.get("/lookup_tables/a/rows").json["data"] == rows and types_of(b.api, "a") == {**types, "limits": "json"}
        assert "line 3: max_temp is" in upload("id,max_temp\n1,90\n2,hot\n").json["message"]
        assert "row 2: on has the type number" in b.api.put("/lookup_tables/a", {"key": "id", "rows": [{"id": 1}, {"id": 2, "on": 3}]}).json["message"]
        assert "must be text, number" in upload("id,max_temp\n", columns="max_temp:float").json["message"]
        assert b.api.get("/lookup_tables/a/rows").json["data"] == rows

        assert upload("id,max_temp\n2,hot\n", columns="max_temp:text").status == 204
        assert ok(b, "rules", "tables") == 'a key=id source=api rows=1 columns={"on":"boolean","Max Temp":"text","line":"text","limits":"json"}\n'
        mixed = [{"id": 1, "v": 1, "w": 1}, {"id": 2, "v": "x", "w": None}]
        assert b.api.put("/lookup_tables/m", {"key": "id", "rows": mixed}).status == 204
        assert types_of(b.api, "m") == {"v": "any", "w": "number"} and b.api.get("/lookup_tables/m/rows").json["data"] == mixed


def test_a_type_and_the_key_outlive_an_upload_and_a_new_column_is_reported():
    def upload(text, **query):
        return b.api.post("/lookup_tables/a/import", text, **query).status

    with DataPath() as b:
        assert upload(b"id,max\n1,70\n") == 400
        assert upload(b"id,max\n1,70\n", key_column="id", numbers="max") == upload(b"id,line\n1,a\n") == upload(b"id,max\n1,75\n") == 204
        assert b.api.get("/lookup_tables/a/rows/1").json == {"id": "1", "max": 75}
        assert b.api.put("/lookup_tables/a/rows/1", {"id": 1, "Max": 60}).headers.get("X-Import-Warning") is None
        assert "adds the column mx" in b.api.put("/lookup_tables/a/rows/1", {"mx": 60}).headers.get("X-Import-Warning")


def test_a_table_without_stored_types_has_those_of_its_rows(tmp_path):
    """The table of a file is stored as release 0.8.0 stored all."""
    file = tmp_path / "a.csv"
    file.write_text("id,max,line\n1,,a\n2,5,b\n")
    setting = f'rule_engine.lookup_tables.a {{ file = "{file}", key = id, numbers = [max] }}'
    with DataPath(setting) as b:
        file.write_text("id,max,line\n1,,a\n2,5,b\n3,,c\n")
        eventually(lambda: b.api.get("/lookup_tables/a/rows/3").status == 200)    # a change comes through the store
        b.write_conf(b.conf_file.read_text().replace(setting, ""))
        ok(b, "conf", "reload")
        assert types_of(b.api, "a") == {"line": "text", "max": "number"}
        assert b.api.delete("/lookup_tables/a/rows/2").status == 204
        assert b.api.put("/lookup_tables/a/rows/1", {"max": "hot"}).status == 400


def test_pages_follow_the_changes_of_a_table():
    rng, rows = random.Random(1), {}
    with DataPath() as b:
        assert b.api.put("/lookup_tables/a", {"key": "id", "rows": []}).status == 204
        for step in range(60):
            key = str(rng.randrange(25))
            rows[key] = {"step": step, "id": key}
            assert b.api.put(f"/lookup_tables/a/rows/{key}", rows[key]).status == 204
            if step % 3 == 2:
                assert b.api.delete(f"/lookup_tables/a/rows/{rows.pop(rng.choice(sorted(rows)))['id']}").status == 204
            page = b.api.get("/lookup_tables/a/rows", page=2, limit=4).json
            assert (page["data"], page["meta"]["count"]) == ([rows[k] for k in sorted(rows)[4:8]], len(rows))


@pytest.mark.slow
def test_large_files_pass_the_api_and_a_page_costs_what_it_holds():
    with DataPath() as b:
        def cpu_of_reading(count):
            text = "id,text\n" + "".join(f"{i},{'x' * 90}\n" for i in range(count))
            assert b.api.post("/lookup_tables/a/import", text, key_column="id").status == 204
            before = b.cpu_seconds()
            for page in range(1, 51):
                assert len(b.api.get("/lookup_tables/a/rows", page=page, limit=10).json["data"]) == 10
                assert b.api.get(f"/lookup_tables/a/rows/{page}").json["id"] == str(page)
                assert b.api.get("/lookup_tables").json[0]["rows"] == count
            return b.cpu_seconds() - before

        small = cpu_of_reading(1000)
        assert cpu_of_reading(100_000) < 5 * small + 2    # 9 MiB; listing all for each page would take a minute
        tags = "Tag Name,Address,Data Type,Description\n" + "".join(f"t{i},MW0,Word,{'x' * 400}\n" for i in range(16_000))
        answer = b.api.post("/devices_import", {"files": [{"name": "k.csv", "content": base64.b64encode(tags.encode()).decode()}]})
        assert answer.json["tags"] == 16_000


@pytest.mark.slow
def test_a_table_of_the_api_is_on_all_nodes():
    with Cluster(2) as nodes:
        first, second = (Api(node).login() for node in nodes)
        assert "there is no lookup table assets" in looked_up(second, "1")["message"]
        assert first.put("/lookup_tables/assets", {"key": "asset_id", "rows": [{"asset_id": 1, "line": "a", "max_temp": 5}]}).status == 204
        eventually(lambda: looked_up(second, "1") == {"line": "a", "limit": 6})
        assert second.put("/lookup_tables/assets/rows/2", {"line": "b"}).status == 204
        assert second.delete("/lookup_tables/assets/rows/1").status == 204
        eventually(lambda: first.get("/lookup_tables/assets/rows").json["data"] == [{"line": "b", "asset_id": "2"}])
        refused = first.put("/lookup_tables/assets", {"key": "asset_id", "rows": [{"line": "a"}]})
        assert refused.status == 400 and "row 1" in refused.json["message"]
        refused = first.post("/lookup_tables/assets/import", b"id;max\n1;18,5\n2;1.250\n", key_column="id", numbers="max")
        assert refused.status == 400 and "line 3" in refused.json["message"] and "thousands" in refused.json["message"]
        assert first.post("/lookup_tables/assets/import", b"Asset ID\tLine\n3\tc\n", key_column="asset_id").status == 204
        eventually(lambda: second.get("/lookup_tables/assets/rows/3").json == {"Asset ID": "3", "Line": "c"})
        assert [(t["name"], t["source"], t["rows"]) for t in second.get("/lookup_tables").json] == [("assets", "api", 1)]
        assert first.delete("/lookup_tables/assets").status == 204
        eventually(lambda: second.get("/lookup_tables").json == [])
