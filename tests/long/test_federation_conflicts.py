"""Retained topics that both sides change during an outage end with the site's value, wherever the site keeps them."""
import random
from contextlib import ExitStack

import pytest

from support.nodes.broker import Broker
from support.nodes.cluster import Cluster
from support.nodes.federation_peers import accepting, await_log, client, linking, retained, send_all, until
from support.servers.authority import Authority
from support.servers.gate import Gate
from support.waiting import eventually

TOPICS = 'up = [{ topic = "plant/basel/#" }], down = [{ topic = "plant/basel/both/#" }]'
BOTH = "plant/basel/both/"
SITES = {"memory": (1, ""), "disk": (1, "retainer.backend.ram_copies = false"), "other nodes": (4, "durable.replicas = 3")}
# topic: (the site's changes, the cloud's changes)
CHANGES = {"replaced": ([b"1", b"2"], [b"c"]), "deleted there": ([b"1", b"2"], [b"c", b""]), "deleted here": ([b"1", b""], [b"c"]),
           "deleted twice": ([b"1", b""], [b""]), "repeated": ([b"2", b"1", b"2"], [b"", b"c"]),
           "calm": ([b"1", b"2"], []), "calmly deleted": ([b"1", b""], [])}
FINAL = {topic: here[-1] for topic, (here, _) in CHANGES.items() if here[-1]}


def put(broker, changes, **how):
    with client(broker, "") as c:
        assert max(send_all(c, ((BOTH + topic, value) for topic, value in changes), retain=True, **how)) < 0x80


def await_state(brokers, values):
    eventually(lambda: all(retained(broker, BOTH + "#") == {BOTH + topic: v for topic, v in values.items()} for broker in brokers))


class Outage(ExitStack):
    """A cloud and a site whose link has been cut after each topic has crossed."""

    def __init__(self, folder, kind, more=""):
        super().__init__()
        authority, (size, conf) = Authority(folder, "sites"), SITES[kind]
        with ExitStack() as stack:
            self.cloud = stack.enter_context(Broker(accepting(authority) + "node.workers = 1\ndurable.shards = 2"))
            self.gate = stack.enter_context(Gate(self.cloud.port("ssl:sites")))
            conf += linking(authority, "basel", f"127.0.0.1:{self.gate.port}", TOPICS) + "durable.shards = 8\n" + more
            self.nodes = stack.enter_context(Cluster(size, conf)) if size > 1 else [stack.enter_context(Broker(conf))]
            self.site = self.nodes[0]
            await_log(self.cloud, "federation_retained_scan_complete")
            put(self.cloud, ((topic, b"0") for topic in CHANGES))
            await_state(self.nodes, dict.fromkeys(CHANGES, b"0"))
            self.gate.close()
            self.push(stack.pop_all())

    def change_both_sides(self):
        for side, broker in enumerate((self.site, self.cloud)):
            put(broker, ((topic, value) for topic, changes in CHANGES.items() for value in changes[side]))

    def end(self):
        """Returns the payloads that a subscriber at the site gets until the last echo, by topic."""
        seen = {}
        with client(self.site, "") as watcher, client(self.cloud, "", "plant/basel/end") as remote:
            watcher.subscribe(BOTH + "#", 1, retain_handling=2)
            watcher.publish("plant/basel/end", b"end", 1)
            self.gate.open()
            until(remote, b"end")
            remote.publish(BOTH + "end", b"end", 1)
            for m in until(watcher, b"end"):
                seen.setdefault(m.topic.removeprefix(BOTH), []).append(m.payload)
        return seen


@pytest.mark.parametrize("kind", SITES)
def test_only_the_last_overwritten_change_of_the_site_comes_back(tmp_path, kind):
    with Outage(tmp_path, kind) as o:
        o.change_both_sides()
        assert o.end() == {"replaced": [b"c", b"2"], "deleted there": [b"c", b"", b"2"], "deleted here": [b"c", b""],
                           "deleted twice": [b""], "repeated": [b"", b"c", b"2"]}
        await_state([o.cloud, *o.nodes], FINAL)


@pytest.mark.parametrize("kind, stop", [("memory", "stop"), ("memory", "kill9"), ("disk", "kill9")])
def test_a_conflict_is_resolved_if_the_site_restarts_before_its_change_has_crossed(tmp_path, kind, stop):
    with Outage(tmp_path, kind) as o:
        with client(o.site, "") as c:
            assert max(send_all(c, (("plant/basel/filler", random.randbytes(64_000)) for _ in range(200)))) < 0x80
        put(o.site, [("expired there", b"1")])
        put(o.cloud, [("expired there", b"c")], properties={"message_expiry_interval": 600})
        o.change_both_sides()
        o.gate.delay = 0.2
        o.gate.open()
        of_the_cloud = dict.fromkeys(("replaced", "deleted here", "repeated", "expired there"), b"c")
        await_state([o.site], {**of_the_cloud, "calm": b"2"})
        getattr(o.site, stop)()
        o.gate.close()
        o.gate.delay = 0
        await_state([o.cloud], {**of_the_cloud, "calm": b"0", "calmly deleted": b"0"})
        o.site.start()
        o.site.advance_clock(700)
        assert not retained(o.site, BOTH + "expired there")
        assert not {"calm", "calmly deleted"} & o.end().keys()
        await_state([o.cloud, o.site], {**FINAL, "expired there": b"1"})


@pytest.mark.parametrize("of_the_cloud", [[b""], []])
def test_a_tombstone_from_before_a_restart_does_not_count_as_the_last_change_of_the_site(tmp_path, of_the_cloud):
    """The expiry removes the site's message without a tombstone, as a crash can."""
    with Outage(tmp_path, "memory", "retainer.msg_expiry_interval = 10m") as o:
        put(o.site, [("replaced", b"")])
        put(o.site, [("replaced", b"2")])
        for value in of_the_cloud:
            put(o.cloud, [("replaced", value)])
        o.site.restart()
        o.site.advance_clock(700)
        await_state([o.site], {})
        assert o.end() == {"replaced": [*of_the_cloud, b"2"]}
