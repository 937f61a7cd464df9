"""Data that release 0.1.0 wrote opens whole: log, state, action queue, backup and export (release_0_1/make_fixtures.py).
A store takes a new format with a new feature level."""
import json
import tarfile
from pathlib import Path

import pytest
from support.nodes import release_data
from support.nodes.broker import Broker
from support.nodes.ctl import ok, refused, run
from support.nodes.releases import KEEP_ROLLBACK, check_store_is_refused_unchanged, refusal, store_format
from support.servers.targets import HttpServer

FIXTURES = Path(__file__).with_name("release_0_1")


@pytest.fixture(name="target")
def http_target():
    with HttpServer() as target:
        yield target


def unpack(name, folder):
    with tarfile.open(FIXTURES / name) as archive:
        archive.extractall(folder)


def test_the_data_folder_of_a_killed_node_opens(target):
    b = Broker(release_data.configuration(target.url))
    unpack("data.tar.xz", b.data_dir)
    with b:
        release_data.check_what_only_a_store_has(b, target)
        b.restart()
        release_data.check_what_every_copy_has(b)


def test_a_backup_is_restored_with_the_settings_from_its_tables(target, tmp_path):
    b = Broker(release_data.configuration(target.url))
    unpack("backup.tar.xz", tmp_path)
    assert run("restore", tmp_path / "backup", "--data", b.data_dir).stdout == "ok\n"
    with b:
        release_data.check_what_only_a_store_has(b, target)
        release_data.check_what_every_copy_has(b)


def test_an_export_is_imported(target, tmp_path):
    unpack("export.tar.xz", tmp_path)
    with Broker(release_data.configuration(target.url)) as b:
        assert "sessions: 6, their messages: 28" in ok(b, "data", "import", str(tmp_path / "export.jsonl"))
        release_data.check_what_every_copy_has(b)


def formats(b, folder):
    """Of the store, of a new backup and of a new export."""
    folder.mkdir()
    ok(b, "data", "backup", str(folder / "backup"))
    ok(b, "data", "export", str(folder / "export.jsonl"))
    return (store_format(b), int((folder / "backup" / "manifest").read_text().split()[1]),
            json.loads((folder / "export.jsonl").read_text().splitlines()[0])["format"])


@pytest.mark.slow
def test_the_format_follows_the_feature_level_and_never_falls(tmp_path):
    with Broker(KEEP_ROLLBACK) as b:
        held = b.conf_file.read_text()
        assert formats(b, tmp_path / "11") == (1, 1, 1)
        head, rest = (tmp_path / "11" / "export.jsonl").read_text().split("\n", 1)
        for number, reason in ((2, "needs a higher feature level"), (3, "needs a higher feature level"), (4, "needs a higher feature level"),
                               (5, "needs a higher feature level"), (6, "needs a higher feature level"), (7, "a newer release wrote it")):
            (tmp_path / "newer.jsonl").write_text(json.dumps({**json.loads(head), "format": number}) + "\n" + rest)
            refused(b, "data", "import", str(tmp_path / "newer.jsonl"))
            assert reason in b.log_text()

        for setting, level, number in (("cluster.link.feature_level = 12\n", 12, 2), ("cluster.link.feature_level = 13\n", 13, 3),
                                       ("cluster.link.feature_level = 14\n", 14, 4),
                                       ("cluster.link.feature_level = 15\n", 15, 5), ("", 16, 6)):
            b.write_conf(held.replace(KEEP_ROLLBACK, setting))
            b.restart()
            assert formats(b, tmp_path / str(level)) == (number, number, number)
            assert f"feature_level={level} " in ok(b, "conf", "cluster_sync", "status")
            ok(b, "data", "import", str(tmp_path / "12" / "export.jsonl"))
        b.stop()

        b.write_conf(held)
        assert "cluster.link.feature_level is 11, but the store has already been used at level 16" in refusal(b)
        description = b.data_dir / "store" / "node"
        description.write_text(description.read_text().replace("mainspring-store 6", "mainspring-store 7"))
        check_store_is_refused_unchanged(b)
        assert "input or output" not in refusal(b)
