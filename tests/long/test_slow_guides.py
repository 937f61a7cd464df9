"""The guides that restart their brokers work as printed."""
import pytest
from support.azure.cloud import Cloud
from support.azure.lake import Lake
from support.faults.network import Network
from support.nodes.broker import certificates
from support.nodes.guide import DOCS, run_guide
from support.nodes.releases import previous_program


@pytest.fixture(autouse=True)
def _own_network():
    with Network(1) as network, network.hosts[0]:
        yield


def test_restore_a_cluster_guide(tmp_path):
    run_guide("operate/backup.md: Restore a cluster", tmp_path)


def test_upgrade_guide(tmp_path):
    run_guide("operate/upgrade.md", tmp_path, {"OLD": str(previous_program())})


def test_dashboard_guide(tmp_path):
    run_guide("operate/dashboard.md", tmp_path)


def test_plant_to_lake_guide(tmp_path):
    with Cloud(isolated=False) as cloud:
        lake = Lake(cloud)
        lake.azurite.createContainer("plant")
        run_guide("start/plant-to-lake.md", tmp_path, {
            "STORAGE_ACCOUNT": lake.account, "STORAGE_KEY": lake.key, "STORAGE_CA": str(certificates().ca),
            "STORAGE_URL": f"https://127.0.0.1:{lake.port}/{lake.account}"})
        files = lake.download("plant", "raw/dt=")
        tables = [file for file in files if file.endswith(".parquet")]
        rows = lake.readers.duckdb(f"SELECT site, device, tag, value, quality FROM read_parquet({tables}) ORDER BY tag, value")
    assert len(files) > len(tables) and [tuple(row.values()) for row in rows] == [
        ("basel", "press", "parts", "9007199254740993", "good"), ("basel", "press", "running", "true", "good"),
        ("basel", "oven", "temperature", "180.5", "good"), ("basel", "oven", "temperature", None, "bad")]
    table = "".join(f"| {' | '.join(value or 'null' for value in row.values())} |\n" for row in rows)
    assert table in (DOCS / "start/plant-to-lake.md").read_text()
