"""Behind a Service, a rolling restart and a change of size disconnect little more than the clients that have to move."""
import time
from concurrent.futures import ThreadPoolExecutor, wait

from kube.load import Fleet
from kube.release import OPEN_TO_ALL, SMALL, Release
from support.waiting import eventually

FLEET = 210
# A node that is short of CPU disconnects more, and the other tests share this machine.
SETTINGS = {**OPEN_TO_ALL, "cluster.auto_rebalance.wait": "30s", "cluster.auto_rebalance.duration": "15s",
            "sysmon.os.cpu_check_interval": "disabled"}
QUIET_S = 40    # longer than the wait, and than any pause between two disconnections


def test_a_rolling_restart_and_three_five_three(namespace):
    """`-rP` shows the disconnections."""
    def settle():
        count, since = 0, time.monotonic()
        while time.monotonic() - since < QUIET_S:
            time.sleep(0.5)
            if left := fleet.reconnect():
                count, since = count + left, time.monotonic()
            assert count <= FLEET
        return count

    def change(what, **values):
        """Returns how many clients lost their pod, and how many a rebalance then moved."""
        lost_pod = 0
        with ThreadPoolExecutor(1) as thread:
            upgrade = thread.submit(release.upgrade, **values)
            while not wait([upgrade], 0.2).done:    # each wait of an upgrade has a time limit
                lost_pod += fleet.reconnect()
            upgrade.result()
        lost_pod += fleet.reconnect()
        counts = eventually(lambda: sum(counts := release.clients_of_pods()) == FLEET and counts, pause=1)
        excess, moved = sum(max(count - FLEET // len(counts), 0) for count in counts), settle()
        print(f"{what}: {lost_pod} lost their pod; {counts} became {release.clients_of_pods()}; excess {excess}, moved {moved}")
        assert moved <= excess + 9    # the average drops while disconnected clients are away
        return lost_pod, moved

    release = Release(namespace, "m", profile="legacy", resources=SMALL, replicaCount=3, config=SETTINGS)
    fleet = Fleet(release.address, FLEET)
    fleet.reconnect()
    assert change("rolling restart", podAnnotations={"update": "1"})[1] > 0
    lost_pod, moved = change("three to five", replicaCount=5)
    assert lost_pod == 0 and moved > 0
    assert change("five to three", replicaCount=3)[1] == 0
    fleet.close()
