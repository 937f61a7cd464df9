"""The guides to a cluster work as printed."""
import pytest

from support.nodes.guide import run_guide
from support.servers import modbus


@pytest.mark.slow
def test_three_nodes_guide(own_network, tmp_path):
    run_guide("deploy/three-nodes.md", tmp_path)


def test_redundant_line_guide(own_network, tmp_path):
    """It runs pymodbus."""
    with modbus.server(5020, [2950]):
        run_guide("deploy/redundant-line.md", tmp_path)


@pytest.mark.slow
def test_bootstrap_guide(own_network, tmp_path):
    run_guide("deploy/clustering.md: Bootstrap a cluster", tmp_path)
