"""Under a memory limit of 256 MiB, a node slows its publishers down instead of being killed."""
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from kube.load import DURABLE
from kube.release import PATIENCE, Release
from support.mqtt.mqtt_raw import PUBACK, Client, publish
from support.waiting import eventually

LIMIT = 256 << 20
PUBLISHERS, MESSAGES, PAYLOAD = 8, 1024, b"x" * (64 << 10)    # twice the limit
STUCK_READERS = 40
CONFIG = """
authorization { sources = [], no_match = allow }
cluster.auto_rebalance.enable = false    # half a minute after the start, it would disconnect publishers of the fullest pod
connectors.http.down.url = "http://127.0.0.1:1"
actions.http.down.connector = down
rule_engine.rules.some { sql = "SELECT payload FROM \\"plant/0\\", \\"plant/1\\"", actions = ["http:down"] }
"""


def flood(address, number):
    """MQTT 3.1.1 has no receive maximum, so only the socket holds this publisher back. It reads when it has sent everything."""
    with Client(1883, host=address, timeout=PATIENCE, version=4) as c:
        assert c.connect(f"flood-{number}").code == 0
        for packet_id in range(1, MESSAGES + 1):
            c.send_bytes(publish(f"plant/{number}", PAYLOAD, 1, packet_id, 4))
        return len([c.wait_for(PUBACK, timeout=PATIENCE) for _ in range(MESSAGES)])


def admits_clients(address):
    with Client(1883, host=address, timeout=PATIENCE) as c:
        return c.connect("newcomer").code == 0


@pytest.mark.xdist_group("cpu")
@pytest.mark.parametrize("replicas", (1, 3))
def test_a_flood_for_readers_that_do_not_read_kills_no_pod(namespace, replicas):
    release = Release(namespace, "m", profile="legacy", replicaCount=replicas, config=CONFIG,
                      resources={"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}})
    limit = "cat /sys/fs/cgroup/memory/memory.limit_in_bytes 2>/dev/null || cat /sys/fs/cgroup/memory.max"
    assert int(namespace.kubectl("exec", "m-0", "--", "sh", "-c", limit)) == LIMIT
    with Client(1883, host=release.address, timeout=PATIENCE) as c:
        assert c.connect("away", **DURABLE).code == 0 and c.subscribe("plant/#", 1).codes == [1]
        c.disconnect()

    with contextlib.ExitStack() as stack, ThreadPoolExecutor(PUBLISHERS) as threads:
        for number in range(STUCK_READERS):
            reader = stack.enter_context(Client(1883, host=release.address, timeout=PATIENCE))
            assert reader.connect(f"stuck-{number}").code == 0
            reader.subscribe(f"plant/{number % PUBLISHERS}", number % 2)
        assert list(threads.map(flood, [release.address] * PUBLISHERS, range(PUBLISHERS))) == [MESSAGES] * PUBLISHERS

    for pod in namespace.get("pods")["items"]:    # above the guard's limit, a node refuses them
        eventually(lambda pod=pod: admits_clients(pod["status"]["podIP"]), PATIENCE, pause=1)
    with Client(1883, host=release.address, timeout=PATIENCE) as c:
        assert c.connect("away", **DURABLE).session_present
        assert all(c.message().payload == PAYLOAD for _ in range(PUBLISHERS * MESSAGES))
    for pod in namespace.get("pods")["items"]:
        print(namespace.kubectl("exec", pod["metadata"]["name"], "--", "grep", "VmHWM", "/proc/1/status"))
        assert [container["restartCount"] for container in pod["status"]["containerStatuses"]] == [0]
