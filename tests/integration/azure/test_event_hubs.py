"""What is particular to Event Hubs: its logins, partition keys, limits and throttling, and the consumer."""
import json

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.data_path import DataPath, action, one_batch, rule
from support.servers.squid import HIDDEN_HOST, Squid
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("azure_services")

PRODUCER, CONSUMER = "azure_event_hub_producer", "azure_event_hub_consumer"
NOWHERE = {"authority_host": "https://127.0.0.1:1", "managed_identity_endpoint": "http://127.0.0.1:1"}
LARGE = [b"%d" % n * 300_000 for n in range(6)]
BY_TOPIC = 'partition_strategy = key_dispatch, message.key = "${topic}"'
DEFAULT_DISPATCH = {"by_key": "${topic}", "missing_key": "id-${absent}", "empty_key": ""}
# Kafka's errors. librdkafka reports the first, and retries the second by itself.
PARTITION_FAULTS = {"unknown_error": -1, "no_replicas": 19}
TOO_LARGE, INVALID_PRODUCER_ID_MAPPING = 10, 49


@pytest.fixture(scope="module")
def node(cloud, hubs, proxies):
    def producer(name, parameters="", options="", partitions=1, connector=None):
        hubs.create(name, partitions)
        connector = connector or hubs.connector(f'authentication.password = "{hubs.connection_string(name)}"')
        return action(PRODUCER, name, connector, f'topic = {name}, message.value = "${{payload}}"\n{parameters}', options)

    with cloud.inside():
        hubs.create("orders")
        hubs.write("orders", "first")
        conf = producer("keyed", 'partition_strategy = key_dispatch, message.key = "${topic}", '
                        'kafka_ext_headers = [{ kafka_ext_header_key = site, kafka_ext_header_value = north }]', partitions=4)
        conf += producer("large", "max_batch_bytes = 10MB", one_batch(len(LARGE)) + ", batch_bytes = 10MB")
        conf += producer("spread", 'max_batch_bytes = 10KB, partition_strategy = key_dispatch, message.key = "${topic}"', one_batch(16), partitions=4)
        for name, key in DEFAULT_DISPATCH.items():
            conf += producer(name, f'message.key = "{key}"', partitions=4)
        conf += producer("packed", "compression = gzip") + producer("slowed") + producer("forgotten")
        conf += producer("revoked") + producer("renewed", connector=hubs.connector(cloud.identity("renewed", "workload_identity")))
        for name in PARTITION_FAULTS:
            conf += producer(name, BY_TOPIC, partitions=4)
        conf += producer("expiring", options="request_ttl = 1h") + producer("identified", 'record_id_field = id, message.value = "${.}"')
        conf += producer("throttled", "max_batch_bytes = 2KB", one_batch(30) + ", request_timeout = 100ms") + producer("oversized")
        for name, rights in (("forbidden", {}), ("listener", {"listener": ["listen"]})):
            hubs.front.setRights(name, rights)
            conf += producer(name, connector=hubs.connector(f"{cloud.identity(name)}, resource_opts.health_check_interval = 2s"))
        for name, connector in (("misspelt", ""), ("created", "allow_auto_topic_creation = true")):
            conf += action(PRODUCER, name, hubs.connector(f"{cloud.identity(name)}, {connector}"), f"topic = {name}")
        conf += f"sources.{CONSUMER}.unread {{ connector = orders, parameters.topic = unread }}\n"
        hubs.create("old")
        conf += f"""
bridges.{PRODUCER}.old {{ bootstrap_hosts = "localhost:{hubs.port}", authentication.password = "{hubs.connection_string("old")}"
    ssl {{ enable = true, verify = verify_none, server_name_indication = auto }}, socket_opts {{ nodelay = true }}, local_topic = "old/#"
    kafka {{ topic = old, message.value = "${{.payload}}", buffer.mode = hybrid }} }}
connectors.{PRODUCER}.untrusted {{ authentication.password = "{hubs.connection_string("untrusted")}", connect_timeout = 1s, metadata_request_timeout = 1s }}
connectors.{CONSUMER}.orders {{ {hubs.connector(cloud.identity("orders"))}, proxy = "{proxies["socks5"].url}" }}
sources.{CONSUMER}.orders {{ connector = orders, parameters {{ topic = orders, offset_reset_policy = earliest }} }}
""" + rule("orders", f'SELECT value FROM "$bridges/{CONSUMER}:orders"', {"function": "republish", "args": {"topic": "order/${value}", "retain": True, "qos": 1}})
        with DataPath(conf) as b:
            yield b


def deliver(node, name, *payloads):
    node.publish("device", *((f"{name}/x", payload) for payload in payloads))
    assert node.drained(f"{PRODUCER}:{name}") == []


def test_a_key_keeps_its_partition_and_each_event_has_an_identity(node, hubs):
    node.publish("device", *((f"keyed/{n % 8}", str(n)) for n in range(24)))
    assert node.drained(f"{PRODUCER}:keyed") == []
    events = hubs.read("keyed")
    for key in range(8):
        own = [event for event in events if event["key"] == f"keyed/{key}"]
        assert [int(event["payload"]) for event in own] == [key, key + 8, key + 16] and len({event["partition"] for event in own}) == 1
    assert len({event["partition"] for event in events}) > 1 and len({event["headers"]["record-id"] for event in events}) == 24
    assert {event["headers"]["site"] for event in events} == {"north"}
    assert all(request["isIdempotent"] for request in hubs.front.produced("keyed"))


@pytest.mark.parametrize("name", DEFAULT_DISPATCH)
def test_by_default_a_key_keeps_its_partition_and_without_one_a_publisher_does(node, hubs, name):
    for turn in range(2):
        for group in range(6):
            publisher, topic = (f"any{turn}", f"{name}/{group}") if name == "by_key" else (f"plc{group}", name)
            node.publish(publisher, *((topic, [group, 3 * turn + n]) for n in range(3)))
        assert node.drained(f"{PRODUCER}:{name}") == []
    events = [(*json.loads(event["payload"]), event["partition"]) for event in hubs.read(name)]
    for group in range(6):
        numbers, partitions = zip(*(event[1:] for event in events if event[0] == group))
        assert numbers == tuple(range(6)) and len(set(partitions)) == 1
    assert len({partition for *_, partition in events}) > 1


def test_a_bridge_in_emqxs_old_form_delivers(node, hubs):
    deliver(node, "old", "1")
    assert [event["payload"] for event in hubs.read("old")] == ["1"]


def test_no_request_exceeds_the_services_limit(node, hubs):
    deliver(node, "large", *LARGE)
    assert hubs.front.stored("large") == len(LARGE)
    assert 600_000 < max(request["bytes"] for request in hubs.front.produced("large")) <= 1_000_000
    assert hubs.front.produced("large")[0]["records"] == 1    # nothing is known of the line's speed yet


def test_a_producer_whose_id_the_service_has_forgotten_is_replaced(node, hubs):
    deliver(node, "forgotten", "1")
    without_epoch = hubs.front.produced("forgotten")[-1]["producer"][:16]
    hubs.front.inject({"topic": "forgotten", "producer": without_epoch, "error": INVALID_PRODUCER_ID_MAPPING, "times": -1})
    deliver(node, "forgotten", "2", "3")
    assert [event["payload"] for event in hubs.read("forgotten")][-3:] == ["1", "2", "3"]


def test_max_batch_bytes_applies_to_each_partition(node, hubs):
    """Shared among the partitions, 10 KB would hold only nine of these events at a time."""
    deliver(node, "spread", *["first"] * 16)    # the producer now knows the partitions
    known = len(hubs.front.produced("spread"))
    node.publish("device", *((f"spread/{n % 8}", "x" * 900) for n in range(16)))
    assert node.drained(f"{PRODUCER}:spread") == [] and hubs.front.stored("spread") == 32
    partitions = [request["partition"] for request in hubs.front.produced("spread")[known:]]
    assert len(partitions) == len(set(partitions)) > 1


def test_gzip_waits_for_a_tier_that_takes_it(node, hubs):
    node.publish("device", ("packed/x", "a" * 2000))
    eventually(lambda: "gzip needs the Premium or Dedicated tier" in node.status(f"{PRODUCER}:packed")[1])
    hubs.front.makePremium("packed")
    assert node.drained(f"{PRODUCER}:packed") == []
    assert [event["payload"] for event in hubs.read("packed")] == ["a" * 2000] and hubs.front.produced("packed")[-1]["codec"] == 1


def test_the_producer_pauses_for_the_throttle_time(node, hubs):
    hubs.front.inject({"topic": "slowed", "throttle_ms": 400})
    deliver(node, "slowed", "1")
    deliver(node, "slowed", "2")
    first, second = hubs.front.produced("slowed")
    assert second["time_ms"] - first["time_ms"] >= 390 and "event_hub_throttled" in node.log_text()


def test_a_namespace_that_throttles_by_delaying_its_answers_stores_each_event_once(node, hubs):
    hubs.front.limit("throttled", 12)
    deliver(node, "throttled", *range(30))
    assert [int(event["payload"]) for event in hubs.read("throttled")] == list(range(30))
    assert node.metric(f"{PRODUCER}:throttled", "retried") == 0


@pytest.mark.parametrize("name", PARTITION_FAULTS)
def test_a_failing_partition_holds_up_only_its_own_events(node, hubs, name):
    """One client publishes all of them."""
    def publish(numbers):
        node.publish("device", *((f"{name}/{n % 8}", str(n)) for n in numbers))

    publish(range(8))
    assert node.drained(f"{PRODUCER}:{name}") == []
    partitions = {int(event["payload"]): event["partition"] for event in hubs.read(name)}
    healthy = sum(partition != partitions[0] for partition in partitions.values())
    hubs.front.inject({"topic": name, "partition": partitions[0], "error": PARTITION_FAULTS[name], "times": -1})
    for done, first in enumerate((8, 16, 24), 1):
        publish(range(first, first + 8))
        eventually(lambda: hubs.front.stored(name) == 8 + done * healthy)
    eventually(lambda: f"partition {partitions[0]}: " in node.status(f"{PRODUCER}:{name}")[1])
    hubs.front.clearFaults(name)
    publish(range(32, 40))
    assert node.drained(f"{PRODUCER}:{name}") == [] and healthy > 0
    events = hubs.read(name)
    for key in range(8):
        assert [int(event["payload"]) for event in events if event["key"] == f"{name}/{key}"] == list(range(key, 40, 8))
    eventually(lambda: node.status(f"{PRODUCER}:{name}") == ("connected", ""))


def test_a_late_rejection_refuses_only_the_record_at_fault(node, hubs):
    """The late answer rejects a request that the next one does not repeat, so it proves nothing about its record."""
    hubs.front.inject({"topic": "oversized", "error": TOO_LARGE, "hold": True})
    node.publish("device", ("oversized/x", "1"))
    eventually(lambda: "not acknowledged yet" in node.status(f"{PRODUCER}:oversized")[1])
    hubs.front.clearFaults("oversized")
    deliver(node, "oversized", "2")
    assert [event["payload"] for event in hubs.read("oversized")] == ["1", "2"]


def test_record_id_field_puts_the_identity_into_the_body(node, hubs):
    deliver(node, "identified", "1", "2")
    bodies, identities = zip(*((json.loads(event["payload"]), event["headers"]["record-id"]) for event in hubs.read("identified")))
    assert [(body["payload"], body["id"]) for body in bodies] == list(zip("12", identities))


def test_a_missing_hub_or_role_is_named_and_no_hub_is_created_unasked(node, hubs):
    eventually(lambda: "Azure Event Hubs Data Sender on the event hub forbidden" in node.status(f"{PRODUCER}:forbidden")[1])
    eventually(lambda: node.status(f"{PRODUCER}:listener", "connectors")[0] == "connected")
    for letter in "abcd":    # librdkafka 2.8 sizes its buffer by the answer, and parses the list of forbidden hubs only with these
        hubs.front.addHub(letter * 249, 1)
    eventually(lambda: "Standard tier" in node.status(f"{PRODUCER}:forbidden", "connectors")[1])
    eventually(lambda: "event hub misspelt does not exist" in node.status(f"{PRODUCER}:misspelt")[1])
    eventually(lambda: "event hub unread does not exist" in node.status(f"{CONSUMER}:unread", "sources")[1])
    node.await_connected(f"{PRODUCER}:created")
    assert [hubs.front.hasHub(name) for name in ("misspelt", "unread", "created")] == [False, False, True]


def test_records_wait_for_the_right_to_send(node, hubs):
    node.publish("device", ("listener/x", "1"))
    eventually(lambda: "Azure Event Hubs Data Sender" in node.status(f"{PRODUCER}:listener")[1])
    hubs.front.setRights("listener", {"listener": ["send"]})
    assert node.drained(f"{PRODUCER}:listener") == [] and hubs.front.stored("listener") == 1


def test_a_revoked_connection_string_is_named(node, hubs):
    deliver(node, "revoked", "1")
    hubs.front.revoke(hubs.connection_string("revoked"))
    node.publish("device", ("revoked/x", "2"))
    eventually(lambda: "the connection string is invalid" in node.status(f"{PRODUCER}:revoked")[1])
    hubs.connection_string("revoked")
    assert node.drained(f"{PRODUCER}:revoked") == []
    assert [event["payload"] for event in hubs.read("revoked")] == ["1", "2"]
    assert "hub-key-" not in node.log_text() + node.api.get("/connectors").text + node.api.get("/alarms").text


def test_the_namespace_of_a_connection_string_must_have_a_trusted_certificate(node):
    """Also in the legacy profile, whose default for other connectors is verify_none."""
    eventually(lambda: "not trusted or is for another host; check ssl.cacertfile" in node.status(f"{PRODUCER}:untrusted", "connectors")[1])


def test_the_consumer_commits_what_the_rules_have_taken(node, hubs, proxies):
    with Client(node.port(), timeout=60) as c:
        assert c.connect("orders").code == 0
        c.subscribe("order/#", qos=1)
        assert c.message().topic == "order/first"
        hubs.write("orders", "second")
        assert c.message().topic == "order/second"
    eventually(lambda: hubs.cluster.tell("committed mainspring-orders orders") == [2])
    assert proxies["socks5"].tunnels(hubs.port) > 0


def test_a_token_is_renewed_before_it_expires(cloud, node, hubs):
    deliver(node, "renewed", "1")
    node.advance_clock(3000)
    deliver(node, "renewed", "2")
    eventually(lambda: len(cloud.entra.granted("renewed")) > 1)    # while the connector renews it, the action sends with the old one
    assert {token["audience"] for token in cloud.entra.granted("renewed")} == {hubs.front.audience}
    assert hubs.front.stored("renewed") == 2


def test_a_record_that_expires_in_flight_is_not_sent_later(node, hubs):
    hubs.front.inject({"topic": "expiring", "error": PARTITION_FAULTS["no_replicas"], "times": -1})
    node.publish("device", ("expiring/x", "old"))
    eventually(lambda: "not acknowledged yet" in node.status(f"{PRODUCER}:expiring")[1])
    node.advance_clock(3700)
    node.api.login()
    assert node.drained(f"{PRODUCER}:expiring") == []
    hubs.front.clearFaults("expiring")
    deliver(node, "expiring", "new")
    assert [event["payload"] for event in hubs.read("expiring")] == ["new"]


@pytest.mark.parametrize("connector, parameters, cause", [
    ({}, None, "set either authentication.password or entra"),
    ({"authentication": {"password": "hub-key-alone"}}, None, "must be a connection string"),
    ({"entra": {"tenant_id": "t", **NOWHERE}}, None, "entra: method must be"),
    ({"entra": {"method": "client_secret", "client_id": "c", "client_secret": "s", "tenant_id": "t", "authority_host": "http://127.0.0.1:1"}},
     None, "authority_host must be an https URL"),
    ({"entra": {"method": "certificate", "client_id": "c", **NOWHERE}}, None, "certfile is missing"),
    ({"authentication": {"password": "Endpoint=sb://127.0.0.1:1/"}, "proxy": "127.0.0.1:1"}, None, "proxy: the URL must begin"),
    (None, {"topic": "t", "compression": "snappy"}, "Event Hubs takes no_compression"),
    (None, {"topic": "t", "required_acks": "none"}, "required_acks must be"),
])
def test_wrong_settings_are_refused_with_their_cause(node, connector, parameters, cause):
    if parameters:
        answer = node.api.post("/actions", {"type": PRODUCER, "name": "bad", "connector": "keyed", "parameters": parameters})
    else:
        answer = node.api.post("/connectors", {"type": PRODUCER, "name": "bad", "bootstrap_hosts": "127.0.0.1:1", **connector})
    assert answer.status == 400 and cause in json.dumps(answer.json) and "hub-key" not in answer.text


@pytest.mark.slow
def test_a_failing_partition_is_passed_by_more_events_than_a_sender_holds(hubs):
    name, rounds, padding = "backlog", range(200), "x" * 100_000
    hubs.create(name, 2)
    connector = hubs.connector(f'authentication.password = "{hubs.connection_string(name)}"')
    with DataPath(action(PRODUCER, name, connector, f'topic = {name}, message.value = "${{n}}"\n{BY_TOPIC}', "",
                         "topic, payload, nth(1, split(payload, ' ')) AS n")) as b:
        b.publish("device", *((f"{name}/{key}", "first") for key in range(8)))
        assert b.drained(f"{PRODUCER}:{name}") == []
        topics = {event["partition"]: event["key"] for event in hubs.read(name)}
        hubs.front.inject({"topic": name, "partition": 0, "error": PARTITION_FAULTS["unknown_error"], "times": -1})
        for n in rounds:
            b.publish("device", *((topic, f"{n} {padding}") for topic in topics.values()))
        eventually(lambda: hubs.front.stored(name) == 8 + len(rounds))
        hubs.front.clearFaults(name)
        assert b.drained(f"{PRODUCER}:{name}") == []
    events = [event for event in hubs.read(name) if event["payload"] != "first"]
    for partition in range(2):
        assert [int(event["payload"]) for event in events if event["partition"] == partition] == list(rounds)


def test_the_proxy_of_the_node_serves_a_namespace(hubs):
    hubs.create("proxied")
    connector = hubs.connector(f'authentication.password = "{hubs.connection_string("proxied")}"').replace('"localhost', f'"{HIDDEN_HOST}')
    with Squid({HIDDEN_HOST: "127.0.0.1", "localhost": "127.0.0.1"}, [hubs.port]) as squid, \
            DataPath(f'node.proxy = "{squid.url}"\n' + action(PRODUCER, "proxied", connector, "topic = proxied")) as b:
        b.publish("plc", ("proxied/a", "21.5"))
        assert b.drained(f"{PRODUCER}:proxied") == [] and b.metric(f"{PRODUCER}:proxied", "success") == 1
