"""Behind a Service, a rolling restart and a change of size disconnect little more than the clients that have to move."""
import time
from concurrent.futures import ThreadPoolExecutor

from kube.load import Fleet
from kube.release import OPEN_TO_ALL, PATIENCE, SMALL, Release
from support.waiting import eventually

FLEET = 210
# A node that is short of CPU disconnects more, and the other tests share this machine.
SETTINGS = {**OPEN_TO_ALL, "cluster.auto_rebalance.wait": "10s", "cluster.auto_rebalance.duration": "20s",
            "sysmon.os.cpu_check_interval": "disabled"}
QUIET_S = 30    # longer than the wait, and than any pause between two disconnections


def test_a_rolling_restart_and_three_five_three(namespace):
    """`-rP` shows the disconnections."""
    def moved_by(what, **values):
        def has_settled():
            before = fleet.moved, fleet.dropped
            fleet.reconnect()
            if not upgrade.done() or before != (fleet.moved, fleet.dropped):
                changed[0] = time.monotonic()
            return time.monotonic() - changed[0] > QUIET_S

        fleet.moved, fleet.dropped, changed = 0, 0, [time.monotonic()]
        with ThreadPoolExecutor(1) as thread:
            upgrade = thread.submit(release.upgrade, **values)
            eventually(has_settled, 2 * PATIENCE, pause=0.5)
            upgrade.result()
        print(f"{what}: {fleet.moved} clients moved, {fleet.dropped} lost their pod; clients of the pods: {release.clients_of_pods()}")
        return fleet.moved

    def excess_over(average):
        return sum(max(count - average, 0) for count in release.clients_of_pods())

    release = Release(namespace, "m", profile="legacy", resources=SMALL, replicaCount=3, config=SETTINGS)
    fleet = Fleet(release.address, FLEET)
    fleet.reconnect()
    # Each pod returns without clients, so the others have at most a third of the fleet too many.
    assert 0 < moved_by("rolling restart", podAnnotations={"update": "1"}) <= 3 * (FLEET // 3 + 6)
    excess = excess_over(FLEET // 5)
    assert 0 < moved_by("three to five", replicaCount=5) <= excess + 9 and fleet.dropped == 0
    leaving = sum(release.clients_of_pods()[3:])
    assert moved_by("five to three", replicaCount=3) + fleet.dropped <= 2 * leaving    # a client may go to the other pod that leaves
    fleet.close()
