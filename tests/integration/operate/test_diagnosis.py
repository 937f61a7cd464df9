"""`ctl diagnose` says where messages stop, and claims nothing without evidence."""
import json
import ssl
from contextlib import ExitStack, suppress

import pytest

from support.devices.modbus_quirks import QuirkyDevice
from support.mqtt.mqtt_raw import PUBACK, Client, Closed, publish
from support.nodes.api import Api, basic
from support.nodes.broker import Broker
from support.nodes.ctl import ctl, ok, refused
from support.nodes.data_path import DataPath, action
from support.nodes.federation_peers import Site, accepting, client
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.servers.targets import HttpServer
from support.waiting import eventually


@pytest.fixture(name="plant")
def broker_with_faults(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("plant"), "plant")
    with Broker(f"""
        log.console.level = error
        listeners.ssl.default.ssl_options {{ cacertfile = "{authority.pem}", verify = verify_peer, fail_if_no_peer_cert = true }}
        authorization {{ no_match = deny, sources = [] }}
        authorization.roles.all {{ match.clientid = "*", rules = [{{ permission = allow, action = all, topic = "plant/#" }}] }}
        authorization.roles.hmi {{ match.clientid = hmi, rules = [{{ permission = allow, action = subscribe, topic = "shifts/#" }}] }}
        rule_engine.rules.level {{ sql = "SELECT * FROM \\"plant/+/level\\"", actions = [] }}
        devices.press {{ driver = modbus, topic = "plant/press", tcp = "127.0.0.1:{free_port()}", tags.level.address = 0 }}
        """, listeners=("tcp", "ssl")) as b:
        b.authority = authority
        yield b


@pytest.fixture(name="display")
def healthy_subscriber(plant):
    with client(plant, "display", "plant/#", qos=0) as c:
        yield c


def diagnose(b, *words):
    b.barrier()
    result = ctl(b, "diagnose", *words, "--wait", "0", "--json")
    answer = json.loads(result.stdout)
    assert result.returncode == (answer["verdict"] != "passes") and answer["missing"] == []
    return answer["headline"], {stage["name"]: stage for stage in answer["stages"]}


def test_an_expired_certificate_is_found_by_its_name(plant):
    with suppress(ssl.SSLError, Closed, OSError), Client(plant.port("ssl:default"), tls=plant.authority.client("plc9", start=-7200, end=-3600)) as c:
        c.connect("plc9")
    eventually(lambda: "certificate_refused reason=expired" in ok(plant, "refusals", "plc9"))
    headline, stages = diagnose(plant, "--client", "plc9", "--topic", "plant/plc9/level")
    assert headline == "The messages stop at: Login" and "reason=expired" in stages["login"]["steps"][0]["text"]


def test_an_offline_device_is_found_by_its_name_or_topic(plant):
    for words in (("--device", "press"), ("--topic", "plant/press/level"), ("--client", "press")):
        assert diagnose(plant, *words)[0] == "The messages stop at: Device"
    assert diagnose(plant, "--topic", "plant/pressure/level")[0].startswith("Unknown")


def test_an_offline_session_is_found_by_its_user_name(plant):
    with Client(plant.port()) as logger:
        assert logger.connect("auto-7f3a", username="logger", clean=False, properties={"session_expiry_interval": 300}).code == 0
        assert logger.subscribe("plant/saw/#", 1).codes == [1]
    plant.barrier()
    headline, stages = diagnose(plant, "--client", "logger", "--topic", "plant/saw/level")
    assert headline.endswith("stop at: Subscribers")
    assert stages["login"]["steps"][0]["text"] == "auto-7f3a has a session, but is not connected."
    assert diagnose(plant, "--client", "logger", "--topic", "plant/logger/state")[0] == "The messages stop at: Login"


def test_a_noisy_client_does_not_hide_another(plant):
    with client(plant, "oven") as oven:
        assert oven.publish("other/oven", b"x", 1).code == 0x87
    with client(plant, "plc7") as plc:
        for _ in range(60):
            plc.send_bytes(*(publish("other/plc7", b"x", 1, plc.next_id(), 5) for _ in range(20)))
            assert {plc.wait_for(PUBACK).code for _ in range(20)} == {0x87}
    assert [row["count"] for row in json.loads(ok(plant, "refusals", "plc7", "--json"))["data"]] == [1200]
    text = refused(plant, "diagnose", "--client", "oven")
    assert text.startswith("The messages stop at: Access rule") and "Last seen: 20" in text


def test_a_row_that_counts_other_topics_says_so(plant):
    with client(plant, "oven") as oven:
        for i in range(5):
            oven.publish(f"other/{i}", b"x", 1)
    merged, = (line for line in ok(plant, "refusals", "oven").splitlines() if "count_of=any_topic" in line)
    assert "other/4" in merged and "count=2" in merged


def test_a_topic_passes_only_when_it_has_been_seen(plant, display):
    with client(plant, "saw") as saw:
        saw.publish("plant/other/level", b"{}", 1)
        headline, stages = diagnose(plant, "--topic", "plant/saw/level")
        assert headline.startswith("Unknown") and (stages["messages"]["state"], stages["rules"]["state"]) == ("unknown", "unknown")
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
        headline, stages = diagnose(plant, "--topic", "plant/saw/level")
        assert headline == "Nothing on this broker stops the messages" and "last_seen" in stages["messages"]["steps"][0]
        client(plant, "scada", "plant/saw/level", durable=True).disconnect()
        plant.barrier()
        assert diagnose(plant, "--topic", "plant/saw/level")[0] == "Some messages may stop at: Subscribers"


def test_an_imported_retained_message_is_no_evidence(plant, tmp_path):
    with client(plant, "saw") as saw:
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
    ok(plant, "data", "export", str(tmp_path / "export"))
    with Broker() as restored:
        ok(restored, "data", "import", str(tmp_path / "export"))
        assert diagnose(restored, "--topic", "plant/saw/level")[1]["messages"]["state"] == "unknown"


def test_a_reader_is_judged_by_its_subscription(plant):
    with client(plant, "saw") as saw, client(plant, "hmi", "shifts/#") as hmi:
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
        assert hmi.subscribe("+/saw/#", 1).codes == [0x87]
        assert diagnose(plant, "--client", "hmi", "--topic", "plant/saw/level")[0] == "The messages stop at: Access rule"
        assert diagnose(plant, "--client", "hmi", "--topic", "shifts/now")[1]["access"]["state"] == "passes"
        assert "\n" not in diagnose(plant, "--client", "saw", "--topic", "plant/saw/level")[1]["access"]["steps"][0]["text"]


def test_a_reader_whose_session_has_expired_gets_no_all_clear(plant):
    def headline(name):
        return diagnose(plant, "--client", name, "--topic", "plant/saw/level")[0]

    with Client(plant.port()) as historian:
        assert historian.connect("historian", clean=False, properties={"session_expiry_interval": 300}).code == 0
        assert historian.subscribe("plant/saw/#", 1).codes == [1]
    with client(plant, "saw") as saw:
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
    plant.barrier()
    plant.advance_clock(302)
    eventually(lambda: "reason=session_ended clientid=historian count=1" in ok(plant, "refusals", "historian"))
    assert headline("historian") == "The messages stop at: Session"
    with client(plant, "historian", "plant/saw/#"):
        assert headline("historian") == "Some messages may stop at: Session, Subscribers"


def test_the_messages_of_other_clients_give_no_all_clear(plant):
    with client(plant, "saw") as saw:
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
    plant.barrier()
    with client(plant, "idle"), client(plant, "reader", "plant/saw/#") as reader:
        reader.message()
        reader.drain()
        for name in ("saw", "reader"):
            assert diagnose(plant, "--client", name, "--topic", "plant/saw/level")[0] == "Nothing on this broker stops the messages"
        for name in ("idle", "absent"):
            assert diagnose(plant, "--client", name, "--topic", "plant/saw/level")[0] == "Unknown: no evidence at: Session"


def test_a_client_that_publishes_other_topics_gets_no_all_clear(plant):
    with client(plant, "saw") as saw, client(plant, "oven") as oven:
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
        oven.publish("plant/oven/level", b"{}", 1)
        assert diagnose(plant, "--client", "oven", "--topic", "plant/saw/level")[0] == "Unknown: no evidence at: Session"


def test_a_link_that_carries_the_topic_clears_only_the_client_that_has_published(tmp_path):
    def headline(name):
        return diagnose(cloud, "--client", name, "--topic", "plant/a/level")[0]

    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority)) as cloud, Site(authority, "a", cloud, 'up = [{ topic = "plant/a/#" }]') as site, \
            client(cloud, "historian", "plant/#") as historian, client(site.broker, "saw") as saw:
        site.connect()
        assert headline("saw").startswith("Unknown: no message")    # and the broker watches the topic from now on
        saw.publish("plant/a/level", b"{}", 1, retain=True)
        historian.message()
        historian.drain()
        assert headline("absent") == "Unknown: no evidence at: Session"
        assert headline("saw") == headline("historian") == "Nothing on this broker stops the messages"


def test_links_are_not_doubted_for_a_topic_that_is_published_on_this_broker(tmp_path):
    def links(*words):
        return diagnose(cloud, *words)[1]["links"]["state"]

    authority = Authority(tmp_path, "sites")
    press = f'devices.press {{ driver = modbus, topic = "lab/press", tcp = "127.0.0.1:{free_port()}", tags.level.address = 0 }}\n'
    with Broker(accepting(authority) + press) as cloud, Site(authority, "a", cloud, 'up = [{ topic = "plant/a/#" }]') as site:
        site.connect()
        eventually(lambda: "connected" in ok(cloud, "federation"))
        with client(cloud, "oven") as oven:
            oven.publish("lab/oven/t", b"1", 1, retain=True)
        assert links("--topic", "lab/oven/t") == links("--topic", "lab/press/level") == "not_involved"
        assert diagnose(cloud, "--client", "absent", "--topic", "lab/oven/t")[0] != "Nothing on this broker stops the messages"


def test_a_device_gets_no_all_clear_from_the_messages_of_another():
    with QuirkyDevice() as server:
        devices = "".join(f'devices.{name} {{ driver = modbus, topic = "plant/{name}", tcp = "127.0.0.1:{server.port}", tags.level.address = 0 }}\n'
                          for name in ("press", "oven"))
        with Broker(devices) as b, client(b, "historian", "plant/#", qos=0), client(b, "saw") as saw:
            def headline(*words):
                return diagnose(b, *words, "--topic", "plant/press/level")[0]

            eventually(lambda: all(diagnose(b, "--device", name)[1]["device"]["state"] == "passes" for name in ("press", "oven")))
            saw.publish("plant/press/level", b"{}", 1, retain=True)
            assert headline("--device", "press") == headline("--client", "press") == "Nothing on this broker stops the messages"
            assert headline("--device", "oven") == "Unknown: no evidence at: Device"
            assert headline("--client", "oven") == "Unknown: no evidence at: Session"
            assert headline("--device", "absent") == "Some messages may stop at: Device"


def test_a_rule_that_has_seen_no_message_gets_no_all_clear(plant):
    with client(plant, "saw") as saw:
        saw.publish("plant/saw/speed", b"{}", 1, retain=True)
    assert Api(plant).login().post("/rules", {"id": "speed", "sql": 'SELECT * FROM "plant/+/speed"', "actions": []}).status == 201
    assert diagnose(plant, "--topic", "plant/saw/speed")[0] == "Unknown: no evidence at: Rules"


def test_a_rule_is_judged_by_the_latest_message_of_the_topic(plant, display):
    def add_rule(name, condition):
        assert api.post("/rules", {"id": name, "sql": f'SELECT * FROM "plant/+/t" WHERE {condition}', "actions": []}).status == 201

    def publish_both():
        saw.publish("plant/oven/t", b'{"t": 90}', 1, retain=True)
        saw.publish("plant/saw/t", b'{"t": 20}', 1, retain=True)

    api = Api(plant).login()
    add_rule("hot", "payload.t > 80")
    with client(plant, "saw") as saw:
        publish_both()
        assert diagnose(plant, "--topic", "plant/oven/t")[0] == "Nothing on this broker stops the messages"
        headline, stages = diagnose(plant, "--topic", "plant/saw/t")
        assert headline == "Nothing on this broker stops the messages" and "hot gives no result" in stages["rules"]["steps"][0]["text"]
        add_rule("frost", "payload.t < 0")
        publish_both()
        headline, stages = diagnose(plant, "--topic", "plant/oven/t")
        assert headline == "Nothing on this broker stops the messages"
        assert sorted(step["state"] for step in stages["rules"]["steps"]) == ["not_involved", "passes"]
        saw.publish("plant/oven/t", b'{"t": 90, "note": "%s"}' % (b"x" * 250_000), 1, retain=True)
        assert diagnose(plant, "--topic", "plant/oven/t")[1]["rules"]["state"] == "passes"
        saw.publish("plant/oven/t", b'{"t": 90, "note": "%s"}' % (b"x" * 270_000), 1, retain=True)    # more than the broker records
        assert diagnose(plant, "--topic", "plant/oven/t")[1]["rules"]["state"] != "passes"


def test_a_reading_of_bad_quality_gets_no_all_clear(plant, display):
    with client(plant, "gateway") as gateway:
        for quality, headline in (("bad", "Some messages may stop at: Messages"), ("good", "Nothing on this broker stops the messages")):
            gateway.publish("plant/saw/level", json.dumps({"value": None, "quality": quality}).encode(), 1, retain=True)
            assert diagnose(plant, "--topic", "plant/saw/level")[0] == headline


def test_a_topic_does_not_stop_at_the_refusal_of_another_client():
    with Broker("""authorization { no_match = deny, sources = [] }
                   authorization.roles.saw { match.clientid = saw, rules = [{ permission = allow, action = all, topic = "plant/#" }] }""") as b, \
            client(b, "saw", "plant/#") as saw, client(b, "stranger") as stranger:
        assert stranger.publish("plant/saw/level", b"{}", 1).code == 0x87
        assert diagnose(b, "--topic", "plant/saw/level")[0] == "The messages stop at: Access rule"
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
        headline, stages = diagnose(b, "--topic", "plant/saw/level")
        assert headline == "Some messages may stop at: Access rule" and "clientid=stranger" in stages["access"]["steps"][0]["text"]


def test_a_reader_with_a_mistyped_filter_is_shown_its_filters(plant):
    with client(plant, "saw") as saw, client(plant, "reader", "plant/Saw/#"):
        saw.publish("plant/saw/level", b"{}", 1, retain=True)
        step, = diagnose(plant, "--client", "reader", "--topic", "plant/saw/level")[1]["session"]["steps"]
        assert step["text"] == "No filter of reader matches this topic. It subscribes to plant/Saw/#."


def test_a_link_shows_both_lists_of_topics_and_why_it_is_down(tmp_path):
    def links(broker, topic):
        return diagnose(broker, "--topic", topic)[1]["links"]["steps"][0]["text"]

    authority = Authority(tmp_path, "sites")
    with Broker(accepting(authority)) as cloud, \
            Site(authority, "a", cloud, 'up = [{ topic = "plant/a/data/#" }], down = [{ topic = "plant/a/cmd/#" }]') as site:
        site.connect()
        eventually(lambda: "connected" in ok(cloud, "federation"))
        for broker in (cloud, site.broker):
            assert links(broker, "plant/a/recipe").endswith("its up is plant/a/data/#, and its down is plant/a/cmd/#.")
        site.cut()
        eventually(lambda: "disconnected" in links(cloud, "plant/a/data/t"))
        assert f'({Api(cloud).login().get("/federation/sites/a").json["reason"]})' in links(cloud, "plant/a/data/t")


def test_many_subscribers_hide_no_offline_one(plant):
    with ExitStack() as stack:
        stack.enter_context(client(plant, "saw")).publish("plant/saw/level", b"{}", 1, retain=True)
        for i in range(99):
            stack.enter_context(client(plant, f"hmi{i}", "plant/#"))
        client(plant, "scada", "plant/#", durable=True).disconnect()
        plant.barrier()
        assert diagnose(plant, "--topic", "plant/saw/level")[0] == "Some messages may stop at: Subscribers"
        stack.enter_context(client(plant, "one-too-many", "plant/#"))
        assert "further subscribers" in refused(plant, "diagnose", "--topic", "plant/saw/level")


def test_a_stream_or_queue_counts_as_a_receiver():
    with Broker("streams.enable = true, mq.enable = true") as b, client(b, "saw") as saw:
        for command, kind in (("streams", "stream"), ("mq", "queue")):
            ok(b, command, "create", "cuts", f"{kind}/#")
            saw.publish(f"{kind}/saw", b"{}", 1, retain=True)
            step, = diagnose(b, "--topic", f"{kind}/saw")[1]["subscribers"]["steps"]
            assert step["text"].startswith(f"The {kind} cuts.") and (step["state"] == "passes") == (kind == "stream")    # the queue has no consumer


def test_a_connected_action_whose_records_wait_gets_no_all_clear():
    with HttpServer() as server, DataPath(action("http", "a", f'url = "{server.url}"', 'path = "/${topic}"')) as b:
        server.answer = lambda request: 503 if "oven" in request[1] else 200
        b.publish("oven", ("a/oven", "m"))

        def finding():
            b.publish("saw", ("a/saw", "m"))
            step, = diagnose(b, "--topic", "a/oven")[1]["actions"]["steps"]
            return "is connected, but records wait" in step["text"] and step["state"]

        assert eventually(finding) == "check"


def test_a_caller_learns_nothing_beyond_its_scopes(plant):
    key = Api(plant).login().post("/api_key", {"name": "watch", "scopes": ["monitoring"]}).json
    answer = Api(plant, basic(key["api_key"], key["api_secret"])).get("/diagnosis", topic="plant/press/level", wait=0)
    assert {"/devices", "/rules"} <= set(answer.json["missing"]) and "press" not in json.dumps(answer.json["stages"])
    assert answer.json["verdict"] == "unknown"
    assert "without wildcards" in refused(plant, "diagnose", "--topic", "a/#")
