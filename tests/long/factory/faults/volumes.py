"""Real messages for a forgotten session fill small volumes, with the default reserve. The operator then follows docs/operate/durability.md."""
import itertools
import json
import os
import shutil

from long.factory import monitor, probes
from long.factory.checks.counters import FULL_VOLUME
from long.factory.faults.kind import kind
from support.nodes.federation_peers import send_all

QUOTA_EXCEEDED = 0x97
BODY = os.urandom(100_000)
BATCH = 20
ANSWER_S = 60
FULL_S = 3    # after the first refusal, a checkpoint can still free the log's copy of the last messages


def connect(run, broker, client_id, **how):
    context = run.factory.ca.client_context("laptop")

    def attempt():
        try:
            client = probes.connect(broker, context)
            client.timeout = ANSWER_S
            return client.connect(client_id, **how).code == 0 and client
        except probes.FAILURES:
            return None

    return run.retry(attempt, f"{broker.name} does not admit {client_id}")


def has_alarm(broker, name):
    return name in monitor.alarms_in(monitor.scrape(broker))


def fill(run, broker):
    """Returns how many messages were acknowledged. It is slow until the broker has seen the trend."""
    stored, is_warned, stored_at = 0, False, run.clock.now
    with connect(run, broker, "camera") as camera:
        for number in itertools.count():
            codes = send_all(camera, ((f"bulk/{number}/{i}", BODY) for i in range(BATCH)))
            assert set(codes) <= {0, QUOTA_EXCEEDED}, codes
            stored += codes.count(0)
            if 0 in codes:
                stored_at = run.clock.now
            if QUOTA_EXCEEDED in codes:
                assert is_warned, f"{broker.name} refuses without the alarm disk_filling before"
                if run.clock.now > stored_at + FULL_S:
                    return stored
                run.sleep(0.2)
            if not is_warned:
                run.sleep(0.2)
                is_warned = has_alarm(broker, "disk_filling")


def drops_for_room(broker):
    losses = dict(monitor.LOSS.findall(monitor.scrape(broker)))
    return {int(losses.get(name, 0)) for name in FULL_VOLUME}


def fill_gateway(run, site):
    """Returns how many messages were acknowledged until the gateway began to make room. It refuses none."""
    alarms, least_free = [], 1.0
    assert drops_for_room(site) == {0}, f"{site.name} has dropped messages before its volume was filled"
    with connect(run, site, "camera") as camera:
        for number in itertools.count(1):
            codes = send_all(camera, ((f"bulk/{number}/{i}", BODY) for i in range(BATCH)))
            assert set(codes) == {0}, f"a forgotten session makes {site.name} refuse messages: {codes}"
            for _ in range(20 if least_free < 0.4 else 4):    # a checkpoint holds its space only for a moment
                space = shutil.disk_usage(site.data_dir)
                least_free = min(least_free, space.free / space.total)
                run.sleep(0.05)
            before, alarms = alarms, monitor.alarms_in(monitor.scrape(site))
            if "disk_dropping" in alarms:
                assert "offline_backlog" in before, f"{site.name} drops without the alarm offline_backlog before"
                assert least_free < 0.25, f"{site.name} drops with {least_free:.0%} of its volume free"
                return number * BATCH


def largest_backlog(broker):
    answer = broker.ctl("data", "backlogs", "--json")
    return answer and next(iter(json.loads(answer.text)["data"]), None)


def is_free(broker):
    space = shutil.disk_usage(broker.data_dir)
    return space.free > space.total / 2 and not has_alarm(broker, "disk_reserve")


def forget_session(run, broker):
    with connect(run, broker, "laptop", clean=False, properties=[("session_expiry_interval", 86400)]) as laptop:
        assert laptop.subscribe("bulk/#", qos=1).codes == [1]
        laptop.disconnect()


def await_backlog(run, broker, stored):
    """Each acknowledged message still waits, or has been counted as dropped."""
    run.retry(lambda: (row := largest_backlog(broker)) and row.get("clientid") == "laptop" and drops_for_room(broker) == {stored - row["messages"]},
              f"`ctl data backlogs` and the counters of {broker.name} do not account for the {stored} messages of laptop")


def free(run, broker, replicas, stored):
    assert (answer := broker.ctl("clients", "kick", "laptop")), answer.text
    began = run.clock.now
    for replica in replicas:
        run.retry(lambda: is_free(replica), f"the volume of {replica.name} stays full")
    run.say(f"{stored * len(BODY) >> 20} MiB had filled the volume of {broker.name}; it was free {run.clock.now - began:.0f} s after the kick")


def restart(run, replicas):
    for replica in replicas:    # the journal of simulated power cuts has every byte since the start
        with run.maintenance(replica):
            replica.stop()
            run.factory.start(replica)
        if replica in run.factory.nodes:
            run.await_ready(replica)


@kind("volumes filled", "node", alarms=("disk_reserve@n*",), restarts=True, strikes_all=True, is_alone=True,
      needs=lambda options: options.has_small_volumes and options.replicants == 0 and options.replicas == 0)
def fill_cloud(run, fault):
    node = run.node(fault)
    forget_session(run, node)
    stored = fill(run, node)
    yield
    await_backlog(run, node, stored)
    free(run, node, run.factory.nodes, stored)
    restart(run, run.factory.nodes)


@kind("edge volume filled", "site", alarms=("offline_backlog@{site}",), restarts=True, is_alone=True,
      needs=lambda options: options.has_small_volumes)
def fill_site(run, fault):
    site = run.site(fault)
    forget_session(run, site)
    stored = fill_gateway(run, site)
    yield
    run.retry(lambda: (answer := site.ctl("alarms", "list")) and "for laptop (quota)" in answer.text, f"no alarm of {site.name} names the loss")
    await_backlog(run, site, stored)
    free(run, site, [site], stored)
    run.record.announced_drops[f"{site.name}/{site.boots}"] = max(drops_for_room(site))
    restart(run, [site])
    run.retry(lambda: site.ctl("alarms", "deactivate", "session_expired"), f"the alarm session_expired of {site.name} has not outlasted its restart")
