"""The guides to a cluster work as printed."""
import pytest

from support.nodes.guide import run_guide


@pytest.mark.slow
def test_three_nodes_guide(own_network, tmp_path):
    run_guide("deploy/three-nodes.md", tmp_path)


@pytest.mark.slow
def test_bootstrap_guide(own_network, tmp_path):
    run_guide("deploy/clustering.md: Bootstrap a cluster", tmp_path)
