"""Retained messages beyond their share of memory, and state that has to stay in memory."""
from support.mqtt.mqtt_raw import SUBACK, subscribe
from support.overload.site import DURABLE, GATEWAY, MIB, Scene, publish_all
from support.waiting import eventually

QUOTA_EXCEEDED = 0x97
UNPACED = "".join(f"retainer.{rate} = infinity\n" for rate in ("max_publish_rate", "delivery_rate"))


def record(number, size):
    return f"parts/{number % 100}/{number}", (b"%d," % number).ljust(size, b"x")


def retain_records(site, count, size):
    site.publish((record(number, size) for number in range(count)), retain=True)


def assert_records(client, topic_filter, numbers, size):
    missing = set(numbers)
    client.subscribe(topic_filter, 1)
    while missing:
        message = client.message()
        number = int(message.topic.rpartition("/")[2])
        assert (message.topic, message.payload) == record(number, size)
        missing.remove(number)


def retained_scene(name, count, size, stuck_readers=0, **more):
    def load(site):
        retain_records(site, count, size)
        for number in range(stuck_readers):
            reader = site.client(f"stuck-{number}", **(DURABLE if number % 2 else {}))
            reader.subscribe("parts/#", 1)

    def verify(site):
        assert_records(site.client("line"), "parts/7/+", range(7, count, 100), size)
        assert_records(site.client("archive", **DURABLE), "parts/#", range(count), size)

    return Scene(name, load, verify, UNPACED, **more)


def outrun_checkpoints(site):
    """All shards write at once. No node may come to refuse clients meanwhile."""
    retain_records(site, 4000, 100_000)
    assert not any("memory_above_limit" in node.log_text() for node in site.nodes)


def await_alarm(site, kind):
    api = site.api()
    eventually(lambda: f"state_memory_full/{kind}" in {alarm["name"] for alarm in api.get("/alarms", activated="true").json["data"]})


def filter_scene(name, size):
    def subscribe_batch(client, batch):
        filters = [(f"tags/{batch}/{number}/".ljust(size, "x"), 1) for number in range(min(2000, MIB // 2 // size))]
        client.send_bytes(subscribe(1, filters, 5))
        return set(client.wait_for(SUBACK).codes)

    def load(site):
        for batch in range(1000):
            with site.client(f"historian-{batch}", **DURABLE) as client:
                if QUOTA_EXCEEDED in subscribe_batch(client, batch):
                    break
        await_alarm(site, "subscriptions")

    def verify(site):
        site.publish([("tags/0/0/".ljust(size, "x"), b"kept")])
        assert site.client("historian-0", **DURABLE).message().payload == b"kept"

    return Scene(name, load, verify)


def fill_memory_store(site):
    messages = (record(number, 100_000) for number in range(3000))
    assert publish_all(site.client("writer"), messages, retain=True)[-1] == QUOTA_EXCEEDED
    await_alarm(site, "retained")


def add_users(site):
    api = site.api()
    rules = [{"permission": "allow", "action": "all", "topic": f"plant/{number}/#"} for number in range(100)]
    for batch in range(1000):
        users = [{"username": f"user-{batch}-{number}", "rules": rules} for number in range(100)]
        if api.post("/authorization/sources/built_in_database/rules/users", users).status >= 400:
            break
    await_alarm(site, "acl_rules")


def verify_users(site):
    assert len(site.api().get("/authorization/sources/built_in_database/rules/users/user-0-0").json["rules"]) == 100


SCENES = [
    retained_scene("retained-many", 150_000, 2000),
    retained_scene("retained-large", 400, 800_000, in_ci=(GATEWAY,)),
    Scene("checkpoints-large", outrun_checkpoints, conf=UNPACED),
    retained_scene("retained-stuck", 20_000, 2000, stuck_readers=100),
    retained_scene("retained-on-disk-stuck", 55_000, 2000, stuck_readers=100),
    Scene("retained-in-memory-large", fill_memory_store, conf=UNPACED + "retainer.backend.storage_type = ram"),
    filter_scene("offline-filters-many", 40),
    filter_scene("offline-filters-large", 20_000),
    Scene("acl-rules-many", add_users, verify_users, "authorization { sources = [{ type = built_in_database }], no_match = allow }"),
]
