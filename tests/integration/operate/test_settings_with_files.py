"""A tag list or a file of access rules is part of the setting that names it."""
import random
import re
import shutil

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.ctl import ok, refused, run
from support.nodes.devices import USERS
from support.nodes.plant_settings import access_rules, devices, is_denied, rule_source, tag_list, upload, write_result
from support.servers.modbus import tcp_server
from support.waiting import eventually

PRESS = 'devices.press { driver = modbus, topic = "plant/press", tcp = "127.0.0.1:1", tags_file = "%s" }\n'


def checkout(folder, settings, limit=9000, denied="a"):
    folder.mkdir(exist_ok=True)
    (folder / "tags.csv").write_text(tag_list(limit))
    (folder / "rules.conf").write_text(access_rules(denied))
    (folder / "plant.conf").write_text(settings)
    return folder / "plant.conf"


def changed_keys(plan):
    return sorted(re.findall(r"^~ (\S+): ", plan, re.MULTILINE))


def audited(api, key):
    return [change for record in api.get("/audit").json["data"] for change in record.get("changes", ()) if change["key"] == key]


def alarm_names(node):
    return [alarm["name"] for alarm in Api(node).login().get("/alarms", activated="true").json["data"]]


def tag_names(b):
    return sorted(tag["name"] for tag in Api(b).login().get("/devices/press").json["tags"])


def copies(b):
    return len(list((b.data_dir / "configs/files").glob("*-tags.csv")))


def test_a_lowered_limit_holds_on_three_gateways(tmp_path):
    def results(value):
        return [write_result(nodes[0], f"d{n}", value) for n in (1, 2, 3)]

    cluster = Cluster(3, USERS + "log.audit.enable = true")
    with tcp_server([1, 0]) as port, cluster as nodes:
        api = Api(nodes[0]).login()
        settings = devices(port, tmp_path / "tags.csv") + rule_source(tmp_path / "rules.conf")
        ok(nodes[0], "conf", "apply", checkout(tmp_path, settings))
        eventually(lambda: results(5000) == ["ok"] * 3)

        plan = ok(nodes[0], "conf", "plan", checkout(tmp_path, settings, limit=3000))
        assert changed_keys(plan) == [f"devices.d{n}.tags_file" for n in (1, 2, 3)] and "3000" not in re.sub(r"\w{16}", "", plan)
        assert results(5000) == ["ok"] * 3
        assert ok(nodes[0], "conf", "apply", tmp_path / "plant.conf") == plan
        eventually(lambda: results(5000) == ["out_of_range"] * 3)
        assert results(3000) == ["ok"] * 3
        eventually(lambda: len(audited(api, "devices.d2.tags_file")) == 3)
        assert ok(nodes[1], "conf", "plan", tmp_path / "plant.conf") == "No changes.\n"

        # A reload does not read the operator's file, and says so.
        (tmp_path / "rules.conf").write_text(access_rules("b"))
        assert "run `conf apply` again" in run("ctl", "--data", nodes[0].data_dir, "conf", "reload").stdout
        assert "hidden_setting/authorization.sources.1.path" in alarm_names(nodes[0])

        # The node that is away gets both files, which no node can read at their path any more.
        nodes[2].stop()
        ok(nodes[0], "conf", "apply", checkout(tmp_path / "git", devices(port) + rule_source(), limit=2000, denied="b"))
        shutil.rmtree(tmp_path / "git")
        cluster.start(nodes[2])
        assert is_denied(nodes[2], "b") and not is_denied(nodes[2], "a")
        eventually(lambda: results(2001) == ["out_of_range"] * 3 and results(2000) == ["ok"] * 3)
        assert not [name for name in alarm_names(nodes[0]) if name.startswith("hidden_setting")]

        assert upload(api, "d3", tag_list(1000)).json == {"tags": 1, "warnings": []}
        eventually(lambda: results(1001) == ["ok", "ok", "out_of_range"])
        eventually(lambda: api.get("/cluster/settings").json["drift"] == [])


def test_stored_files_survive_an_export_a_backup_and_the_loss_of_their_copies(tmp_path):
    def has_both(b):
        return tag_names(b) == ["speed"] and is_denied(b, "a") and not is_denied(b, "b")

    with Broker(USERS) as b:
        ok(b, "conf", "apply", checkout(tmp_path / "git", PRESS % "tags.csv" + rule_source()))
        shutil.rmtree(tmp_path / "git")
        assert Api(b).login().post("/rules", {"id": "one", "sql": 'SELECT * FROM "t"'}).status == 201
        assert "writable" not in ok(b, "conf", "show") and "#file" not in Api(b).login().get("/configs").text
        ok(b, "data", "export", tmp_path / "export")
        ok(b, "data", "backup", tmp_path / "backup")
        b.stop()
        shutil.rmtree(b.data_dir / "configs/files")
        assert has_both(b.start())

        for restores in True, False:
            b.stop()
            shutil.rmtree(b.data_dir)
            b.data_dir.mkdir()
            if restores:
                run("restore", tmp_path / "backup", "--data", b.data_dir).check_returncode()
                assert copies(b) == 1
                b.start()
            else:
                ok(b.start(), "data", "import", tmp_path / "export")
            eventually(lambda: has_both(b))


@pytest.fixture(scope="module")
def broker():
    with Broker(USERS + "log.audit.enable = true") as b:
        yield b


@pytest.mark.xdist_group("settings_with_files")
def test_a_wrong_or_oversized_file_changes_nothing_and_old_copies_go(broker, tmp_path):
    plant = checkout(tmp_path, PRESS % "tags.csv" + rule_source())
    ok(broker, "conf", "apply", "--prune", plant)
    noise = random.Random(1).randbytes(700_000).hex()
    for name, content, cause in (("tags.csv", "name,address,max\nspeed,0,much\n", "devices.press.tags_file"), ("tags.csv", "", "empty"),
                                 ("rules.conf", "{deny, all", "rules.conf:1"), ("rules.conf", f"% {noise}\n", "exceed 750 kB")):
        (checkout(tmp_path, plant.read_text(), denied="b").parent / name).write_text(content)
        assert all(cause in refused(broker, "conf", verb, plant) for verb in ("plan", "apply"))
    assert "missing.csv" in refused(broker, "conf", "apply", checkout(tmp_path, PRESS % "missing.csv"))
    assert tag_names(broker) == ["speed"] and is_denied(broker, "a")

    for limit in 1, 2, 3:
        ok(broker, "conf", "apply", checkout(tmp_path, PRESS % "tags.csv", limit))
    assert copies(broker) == 2    # the one in force, and the one before it


@pytest.mark.xdist_group("settings_with_files")
def test_a_single_broker_goes_on_reading_a_file_at_its_path(broker, tmp_path):
    api = Api(broker).login()
    plant = checkout(tmp_path, PRESS % (tmp_path / "tags.csv") + rule_source(tmp_path / "rules.conf"))
    ok(broker, "conf", "apply", "--prune", plant)
    before = len(audited(api, "authorization.sources.1.path"))
    checkout(tmp_path, plant.read_text(), limit=3000, denied="b")
    assert changed_keys(ok(broker, "conf", "plan", plant)) == ["authorization.sources.1.path", "devices.press.tags_file"]
    ok(broker, "conf", "reload")
    assert is_denied(broker, "b") and ok(broker, "conf", "plan", plant) == "No changes.\n"
    [change] = audited(api, "authorization.sources.1.path")[:-before or None]
    assert re.fullmatch(r".*/rules\.conf \(digest \w{16}\)", change["to"]) and change["from"] != change["to"]


@pytest.mark.xdist_group("settings_with_files")
def test_an_upload_replaces_the_tag_list_and_written_tags_of_the_same_names(broker, tmp_path):
    api = Api(broker).login()
    ok(broker, "conf", "apply", "--prune", checkout(tmp_path, PRESS % "tags.csv" + "devices.press.tags { kept.address = 1, force.address = 2 }"))
    answer = upload(api, "press", "name,address,colour\nforce,3,red\ndepth,4,blue\n", name="../Presse Süd.csv")
    assert answer.json["tags"] == 2 and "colour" in answer.json["warnings"][0]
    eventually(lambda: tag_names(broker) == ["depth", "force", "kept"])
    assert api.get("/configs/devices").json["press"]["tags_file"].endswith("-.._Presse_S__d.csv")
    record = next(record for record in api.get("/audit").json["data"] if record["operation_id"].endswith("/tags_file"))
    assert record["http_request"]["body"].endswith(" bytes") and "devices.press.tags_file" in [change["key"] for change in record["changes"]]

    assert upload(api, "absent", tag_list(1)).status == 404
    for content, cause in ("", "empty"), ("name,address\nspeed,nowhere\n", "address"):
        answer = upload(api, "press", content)
        assert answer.status == 400 and cause in answer.json["message"]
    assert tag_names(broker) == ["depth", "force", "kept"]


@pytest.mark.xdist_group("settings_with_files")
def test_the_tag_list_of_a_template_is_stored_too(broker, tmp_path):
    settings = 'device_templates.line.tags_file = "tags.csv"\n' + PRESS.replace('tags_file = "%s"', "template = line")
    ok(broker, "conf", "apply", "--prune", checkout(tmp_path, settings))
    assert "devices.press.tags_file" in changed_keys(ok(broker, "conf", "apply", checkout(tmp_path, settings, limit=3000)))
    eventually(lambda: tag_names(broker) == ["speed"])
