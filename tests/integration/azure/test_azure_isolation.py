"""The simulators cannot reach Azure, and their packages are pinned."""
import json
import re
import socket

from support.azure.node_host import HERE
from support.faults import network


def test_the_tests_and_the_simulators_share_a_network_without_a_route_out(cloud):
    with open(f"/proc/{cloud.node.process.pid}/net/dev") as devices:
        of_simulators = sorted(line.partition(":")[0].strip() for line in list(devices)[2:])
    with open(f"/proc/{cloud.node.process.pid}/net/route") as routes:
        routed = {line.split()[0] for line in list(routes)[1:]}
    assert of_simulators == sorted(name for _, name in socket.if_nameindex())
    assert routed <= {"lo"} or not network.possible()


def test_every_package_is_pinned_to_a_version():
    versions = json.loads((HERE / "package.json").read_text())["dependencies"]
    assert [name for name, version in versions.items() if not re.fullmatch(r"\d+\.\d+\.\d+(-[\w.]+)?", version)] == []
