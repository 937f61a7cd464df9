"""An operator who changes one setting under traffic, and changes it back."""
import contextlib
import json
import random
from unittest import mock

from support.clumsy.mistakes import OMITTED, draw
from support.clumsy.plant import Plant, request, settings_for
from support.nodes.broker import SECURE, Broker, BrokerFailed
from support.nodes.cluster import Cluster
from support.nodes.ctl import ctl
from support.servers.targets import HttpSink

STORED_WAYS, FILE_WAYS = ("rest", "ctl"), ("reload", "one file")    # a stored section hides the file, so a history uses one pair
MISTAKE_SECONDS = (3, 70)    # to take effect, and for the sweeps that run once a minute
# The purpose of these keys is to discard. They may, if all nodes have the value and an alarm says so.
DISCARDING_KEYS = {
    "durable.storage_quota", "durable_sessions.max_queue_len", "durable_sessions.message_retention_period", "mqtt.max_mqueue_len",
    "mqtt.message_expiry_interval", "mqtt.session_expiry_interval", "mq.regular_queue_retention_period",
}
# These set the ordinary trimming of streams, which is no loss.
TRIMMING_KEYS = {"streams.regular_stream_retention_period": "/stream/", "federation.repair.max_age": "/stream/federation-repair/"}
# `acl explain` denies by these too, but they limit only a new SUBSCRIBE and withdraw no access.
SUBSCRIBE_LIMITS = {"mqtt.wildcard_subscription", "mqtt.max_topic_levels"}
LOSS_ALARMS = ("messages_lost", "session_expired")


def write_file(node, settings):
    (node.folder / "base.hocon").write_text(json.dumps(settings))


def edit_files(nodes, settings, needs_restart):
    """Returns whether the nodes accept the settings."""
    for node in nodes:
        write_file(node, settings)
    if not needs_restart:
        return all([ctl(node, "conf", "reload").returncode == 0 for node in nodes])
    for node in nodes:
        node.restart()
    return True


def restart_with_mistake(node, settings):
    write_file(node, settings)
    node.stop()
    try:
        with mock.patch.object(node, "start_timeout", 20):    # it may wait for a cluster that it cannot reach
            node.start()
    except BrokerFailed:
        assert not node.process or node.process.returncode == 1, node.log_text()[-3000:]
        node.kill9()
    return node.running


def store_section(node, way, section, settings, mode):
    change = {section: settings.get(section, [] if section == "authentication" else {})}
    if way == "rest":
        return request(node, f"PUT /configs?mode={mode}", change)[0] < 300
    (node.folder / "change.conf").write_text(json.dumps(change))
    return ctl(node, "conf", "load", f"--{mode}", str(node.folder / "change.conf")).returncode == 0


@contextlib.contextmanager
def mistaken(plant, settings, mistake, way):
    """Yields whether the broker has accepted the mistake."""
    node, wrong, section = plant.some_node(), mistake.applied_to(settings), mistake.path[0]
    if way in STORED_WAYS:
        is_accepted = store_section(node, way, section, wrong, "replace" if mistake.value == OMITTED else "merge")
        yield is_accepted
        if is_accepted and section in settings:
            assert store_section(node, way, section, settings, "replace"), "the earlier settings are refused"
        elif is_accepted:
            ctl(node, "conf", "remove", section)    # it fails if the mistake was the default, which is not stored
    else:
        nodes = plant.nodes if way == "reload" else [node]
        yield restart_with_mistake(node, wrong) if mistake.needs_restart else edit_files(nodes, wrong, False)
        assert edit_files(nodes, settings, mistake.needs_restart)


def run_with_mistake(plant, mistake):
    """Returns the messages that were acknowledged meanwhile."""
    plant.nodes[0].advance_clock(MISTAKE_SECONDS[0])
    visitors = [reader for reader in plant.readers if reader.stays or plant.rng.random() < 0.3]
    for reader in visitors:
        reader.read()
    counts = [len(reader.received) for reader in visitors]
    for reader in visitors:
        reader.connect(plant.some_node())
    numbers = plant.publish()
    plant.nodes[0].advance_clock(MISTAKE_SECONDS[1])
    for reader, count in zip(visitors, counts):
        reader.read()
        assert len(reader.received) == count or mistake.key in SUBSCRIBE_LIMITS or not reader.is_denied(), f"{reader.name} got messages while it was denied"
    return numbers


def make_and_undo(plant, settings, mistake, way):
    """Returns whether everything is still there. A loss that the rule does not allow fails."""
    before, items = plant.build_backlogs(), plant.stored_items()
    with mistaken(plant, settings, mistake, way) as is_accepted:
        print(f"{way}: {mistake.key} = {mistake.value!r}{'' if is_accepted else ' (refused)'}", flush=True)
        meanwhile = run_with_mistake(plant, mistake) if is_accepted else []
    plant.nodes[0].advance_clock(MISTAKE_SECONDS[0])
    for reader in plant.readers:
        reader.renew_shortened_session()
    plant.resume()

    owed = {reader.name: before + meanwhile for reader in plant.readers if reader.is_durable}
    owed["action"] = before    # the settings decide which new messages a rule takes
    lost = {(name, number) for name in owed for number in set(owed[name]) - set(plant.received()[name])} | (items - plant.stored_items())
    nodes_agreed = way != "one file" or len(plant.nodes) == 1
    if mistake.key in TRIMMING_KEYS and nodes_agreed:
        lost = {(name, item) for name, item in lost if not name.startswith(TRIMMING_KEYS[mistake.key])}
    if lost:
        assert mistake.key in DISCARDING_KEYS and nodes_agreed, f"lost {sorted(lost)}"
        plant.nodes[0].hurry_until(lambda: any(name.startswith(LOSS_ALARMS) for name in plant.alarms()))
        return False
    assert not [name for name in plant.alarms() if name.startswith(LOSS_ALARMS)], "an alarm reports a loss, but nothing is missing"
    for reader in plant.readers:
        first_copies = list(dict.fromkeys(reader.received))
        assert reader.topic_filter.startswith("$") or first_copies == sorted(first_copies), f"{reader.name} got another order"
    return True


@contextlib.contextmanager
def installation(node_count, rng, ways):
    with HttpSink() as sink:
        settings = settings_for(sink)
        site = Cluster(node_count, SECURE) if node_count > 1 else Broker(SECURE)
        nodes = site.nodes if node_count > 1 else [site]
        for node in nodes:
            write_file(node, settings if ways == FILE_WAYS else {})
        with site:
            for section in settings if ways == STORED_WAYS else ():
                assert store_section(nodes[0], "rest", section, settings, "merge"), section
            with contextlib.closing(Plant(nodes, sink, rng)) as plant:
                yield plant, settings


def play(seed, node_count, steps):
    """An announced loss ends the history, because its alarm stays."""
    rng, ways = random.Random(f"{seed} {node_count}"), STORED_WAYS if seed % 2 else FILE_WAYS
    with installation(node_count, random.Random(seed), ways) as (plant, settings):
        for step in range(steps):
            plant.rng.seed(f"{seed} {step}")    # the number of draws in a step depends on timing
            mistake = draw(rng, settings)
            way = "one file" if mistake.needs_restart and ways == FILE_WAYS else rng.choice(ways)
            if not make_and_undo(plant, settings, mistake, way):
                break
