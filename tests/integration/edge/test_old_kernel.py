"""Gateways run kernels as old as Linux 4.4."""
import subprocess

from support.nodes.broker import Broker, binary
from support.nodes.old_kernel import remove_newer_system_calls


def test_stop_ends_a_node_without_pidfd_open():
    with Broker() as broker:
        result = subprocess.run([binary(), "stop", "--data", broker.data_dir], preexec_fn=remove_newer_system_calls, capture_output=True,
                                text=True, timeout=120, check=False)
        assert result.returncode == 0 and result.stdout.endswith("ok\n"), result.stdout + result.stderr
        assert broker.process.wait(60) == 0
