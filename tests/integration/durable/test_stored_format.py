"""A store takes a new format with a new feature level. tests/long/test_upgrade_stored_data.py opens the data of all releases."""
import json

import pytest
from support.nodes.broker import Broker
from support.nodes.ctl import ok, refused, run
from support.nodes.releases import KEEP_ROLLBACK, LAST_FORMAT, LAST_LEVEL, THIS_FORMAT, THIS_LEVEL, check_store_is_refused_unchanged, refusal, store_format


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
        assert formats(b, tmp_path / "held") == (LAST_FORMAT,) * 3
        head, rest = (tmp_path / "held" / "export.jsonl").read_text().split("\n", 1)
        for number, reason in ((THIS_FORMAT, "needs a higher feature level"), (THIS_FORMAT + 1, "a newer release wrote it")):
            (tmp_path / "newer.jsonl").write_text(json.dumps({**json.loads(head), "format": number}) + "\n" + rest)
            refused(b, "data", "import", str(tmp_path / "newer.jsonl"))
            assert reason in b.log_text()

        b.write_conf(held.replace(KEEP_ROLLBACK, ""))
        assert "the next start raises the format" in run("check", "-c", b.conf_file, "--data", b.data_dir).stdout
        b.restart()
        assert formats(b, tmp_path / "raised") == (THIS_FORMAT,) * 3
        assert f"feature_level={THIS_LEVEL} " in ok(b, "conf", "cluster_sync", "status")
        ok(b, "data", "import", str(tmp_path / "held" / "export.jsonl"))
        b.stop()

        b.write_conf(held)
        assert f"feature_level is {LAST_LEVEL}, but the store has already been used at level {THIS_LEVEL}" in refusal(b)
        b.write_conf(held.replace(KEEP_ROLLBACK, f"cluster.link.feature_level = {LAST_LEVEL - 1}"))
        assert f"feature_level must be at least {LAST_LEVEL}" in refusal(b)
        assert f"needs at least {LAST_LEVEL}" in run("check", "-c", b.conf_file, "--data", b.data_dir).stdout
        b.write_conf(held)
        description = b.data_dir / "store" / "node"
        description.write_text(description.read_text().replace(f"mainspring-store {THIS_FORMAT}", f"mainspring-store {THIS_FORMAT + 1}"))
        check_store_is_refused_unchanged(b)
        assert "input or output" not in refusal(b)
