"""Data that release 0.1.0 wrote opens whole: log, state, action queue, backup and export (release_0_1/make_fixtures.py)."""
import tarfile
from pathlib import Path

import pytest
from support.nodes import release_data
from support.nodes.broker import Broker
from support.nodes.ctl import ok, run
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
