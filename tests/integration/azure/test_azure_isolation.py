"""The simulators cannot reach Azure, and their packages are pinned to versions for Debian's Node 18."""
import json
import re
import socket
import subprocess

from support.azure.node_host import HERE
from support.faults import network

NODE_OF_DEBIAN = "18.19.0"
UNFIT_PACKAGES = """
const packages = Object.entries(require('./package-lock.json').packages);
console.log(JSON.stringify(packages.filter(([, p]) => !require('semver').satisfies(process.argv[1], p.engines?.node ?? '*')).map(([name]) => name)));
"""


def test_the_tests_and_the_simulators_share_a_network_without_a_route_out(cloud):
    with open(f"/proc/{cloud.node.process.pid}/net/dev") as devices:
        of_simulators = sorted(line.partition(":")[0].strip() for line in list(devices)[2:])
    with open(f"/proc/{cloud.node.process.pid}/net/route") as routes:
        routed = {line.split()[0] for line in list(routes)[1:]}
    assert of_simulators == sorted(name for _, name in socket.if_nameindex())
    assert routed <= {"lo"} or not network.possible()


def test_every_package_is_pinned_to_a_version_for_node_18():
    versions = json.loads((HERE / "package.json").read_text())["dependencies"]
    assert [name for name, version in versions.items() if not re.fullmatch(r"\d+\.\d+\.\d+(-[\w.]+)?", version)] == []
    done = subprocess.run(["node", "-e", UNFIT_PACKAGES, NODE_OF_DEBIAN], cwd=HERE, check=True, capture_output=True, timeout=60)
    assert json.loads(done.stdout) == []
