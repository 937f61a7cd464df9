"""A federation link under failing disks, certificate rotation, rate limits, changed settings and a peer that does not read."""
import os
import random
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

import pytest

from support.faults.crash import ShimBroker
from support.faults.volume import small_volume
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates
from support.nodes.ctl import ok
from support.nodes.edge import LOOPBACK, REST, Edge
from support.nodes.federation_peers import (ACK, BATCH, HELLO, INTEREST, HandmadeSite, Site, accepting, await_backlog, await_log, batch,
                                            client, frame, gap_counts, hello, number, record, rules, send_all, until)
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.waiting import eventually

pytestmark = pytest.mark.xdist_group("federation-stress")

SMALL = "log.console.level = info\nnode.workers = 1\ndurable.shards = 2\n"
UP = 'up = [{ topic = "plant/%s/#" }]\n'
QUOTA_EXCEEDED = 0x97
ON_DEMAND = 0x80
SERVER = "subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth\n"


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("sites"), "sites")


@pytest.fixture(scope="module")
def cloud(authority):
    limits = "mqtt.max_topic_levels = 5\nforce_shutdown.enable = false\nlisteners.ssl.sites.tcp_options.send_timeout_close = false\n"
    with Broker(accepting(authority) + SMALL + limits) as broker:
        yield broker


def payloads(messages):
    return [m.payload for m in messages]


def test_received_topic_with_too_many_levels_becomes_a_gap(authority, cloud):
    with client(cloud, "", "plant/deep/#") as reader, HandmadeSite(authority, "deep", cloud) as site:
        reader.subscribe("$SYS/sites/deep/gap", 1)
        site.greet(1, ["plant/deep/#"])
        site.send_frames(batch(1, record("plant/deep/3/4/5/6", b"six") + record("plant/deep/3/4/5", b"five")))
        got = [reader.message() for _ in range(2)]
    assert gap_counts(got) == {"refused": 1} and b"five" in payloads(got)


def test_new_subscription_brings_retained_on_demand_messages(authority, cloud):
    with Site(authority, "lazy", cloud, 'up = [{ topic = "plant/lazy/#", on_demand = true }]') as site:
        plc = client(site.broker, "plc")
        for name in "abc":
            plc.publish(f"plant/lazy/{name}", name.encode(), 1, retain=True)
        reader = client(cloud, "", "plant/lazy/a")
        site.connect()
        assert reader.message().payload == b"a"
        for name in "bc":
            reader.subscribe(f"plant/lazy/{name}", 1)
            assert reader.message().payload == name.encode()


def test_interrupted_retained_scan_is_logged_and_repeated(authority):
    wanted = frame(INTEREST, rules(["plant/scan/state"])[4:])
    on_demand = rules(["plant/scan/#"])
    on_demand = on_demand[:4] + bytes([on_demand[4] | ON_DEMAND]) + on_demand[5:]
    greeting = frame(HELLO, hello(1)[5:-4] + on_demand)
    with ShimBroker(accepting(authority) + SMALL, fail="sync,/log/,1,0,0") as broker:
        client(broker, "").publish("plant/scan/state", b"kept", 1, retain=True)
        with HandmadeSite(authority, "scan", broker) as site:
            site.send_frames(greeting)
            site.next_frame(HELLO)
            broker.begin_to_fail()    # syncs wait, so the scan cannot finish
            site.send_frames(wanted)
            assert site.is_open() and site.is_open()    # the second answer comes from a later turn of the worker
        await_log(broker, 'federation_retained_scan_incomplete peer=scan reason="the connection has ended')
        broker.failing_now.unlink()
        with HandmadeSite(authority, "scan", broker) as site:
            site.send_frames(greeting)
            assert b"kept" in site.next_frame(BATCH)


def test_backlog_of_a_renamed_or_removed_link_is_reported(authority, cloud):
    with Site(authority, "moved", cloud, UP % "moved") as site:
        edge, original = site.broker, site.broker.conf_file.read_text()
        send_all(client(edge, ""), [("plant/moved/t", b"waits")] * 3)
        edge.barrier()
        renamed, removed = original.replace("links.cloud", "links.other"), original.partition("federation.links")[0]
        for starts, text in enumerate((renamed, removed), 1):
            edge.conf_file.write_text(text)
            edge.restart()
            await_log(edge, "federation_backlog_orphaned peer=cloud kind=link messages=3 ", starts)
        edge.conf_file.write_text(original)
        edge.restart()
        reader = client(cloud, "", "plant/moved/#")
        site.connect()
        assert [reader.message().payload for _ in range(3)] == [b"waits"] * 3
        assert edge.log_text().count("federation_backlog_orphaned") == 2


def test_site_that_acknowledges_without_reading_is_closed(authority, cloud):
    api, writer, noise = Api(cloud).login(), client(cloud, ""), random.Random(1)
    size, reason = 32000, 'reason="the peer acknowledges without reading"'    # a larger payload would go in parts

    def queued_bytes():
        return api.get("/clients/%24federation%2Fdeaf").json.get("send_oct", 0)

    with HandmadeSite(authority, "deaf", cloud) as site:
        site.greet(1, wants=["plant/deaf/#"])
        for count in range(1, 1700):
            before = queued_bytes()
            writer.publish("plant/deaf/t", noise.randbytes(size), 1)
            eventually(lambda before=before: reason in cloud.log_text() or queued_bytes() > before + size)
            if reason in cloud.log_text():
                break
            site.send_frames(frame(ACK, number(0, 6) + number(count, 6) + number(0, 6)))
    assert reason in cloud.log_text() and count * size > 16 << 20


def test_rest_v4_publish_into_a_full_queue_is_refused(authority, cloud):
    with Site(authority, "rest", cloud, UP % "rest" + "queues.normal.max_bytes = 4KB",
              make=lambda link: Edge(LOOPBACK + REST + "log { to = [console], level = info }\n" + link)) as site:
        def post(payload):
            return site.broker.rest("POST", "/mqtt/publish", {"topic": "plant/rest/t", "payload": payload, "qos": 1})[1]["code"]

        assert post("x" * 5000) == 0
        await_backlog(site.broker, 1)
        assert post("refused") == 102
        reader = client(cloud, "", "plant/rest/#")
        site.connect()
        eventually(lambda: post("end") == 0)
        assert payloads(until(reader, b"end")) == [b"x" * 5000]


def test_full_disk_refuses_federated_messages_only_and_recovers(authority, cloud):
    with small_volume(256) as volume, Site(authority, "full", cloud, UP % "full", make=lambda link: Broker(SMALL + link, disk=volume)) as site:
        edge, api = site.broker, Api(site.broker).login()

        def has_alarm():
            return "disk_reserve" in [alarm["name"] for alarm in api.get("/alarms", activated="true").json["data"]]

        reader, panel, plc = client(cloud, "", "plant/full/#"), client(edge, "", "local/t"), client(edge, "plc")
        sent = [b"%d" % i for i in range(50)]
        assert max(send_all(plc, (("plant/full/t", payload) for payload in sent))) < 0x80
        with open(volume / "neighbour", "wb") as filler:    # leaves less than the reserve of 64 MiB
            space = os.statvfs(volume)
            os.posix_fallocate(filler.fileno(), 0, space.f_bavail * space.f_frsize - (32 << 20))
        eventually(has_alarm)
        assert plc.publish("plant/full/t", b"refused", 1).code == QUOTA_EXCEEDED
        assert not plc.publish("local/t", b"local", 1).code and panel.message().payload == b"local"
        site.connect()
        assert [reader.message().payload for _ in sent] == sent
        (volume / "neighbour").unlink()
        eventually(lambda: not has_alarm())
        assert (plc.publish("plant/full/t", b"again", 1).code or 0) < 0x80
        assert reader.message().payload == b"again"


def test_high_priority_gets_its_share_of_an_exhausted_rate_and_no_more(authority, cloud):
    """The properties of the first message, which never go in parts, use up the rate for 293 s or more.

    The expiry interval that is left shows each wait on the site's own clock."""
    topics = """up = [{ topic = "plant/share/alarm", priority = high }, { topic = "plant/share/#" }]
                max_rate = 1KB, high_priority_share = 10%, heartbeat = 10m"""
    with Site(authority, "share", cloud, topics) as site:
        reader, plc, noise = client(cloud, "", "plant/share/#"), client(site.broker, "plc", keepalive=0), random.Random(1)
        expiry = {"message_expiry_interval": 10000}
        plc.publish("plant/share/bulk", b"first", 1, properties=[("user_property", ("k", noise.randbytes(30000).hex())) for _ in range(10)])
        plc.publish("plant/share/bulk", noise.randbytes(10000), 1, properties=expiry)
        site.connect()
        assert reader.message().payload == b"first"
        send_all(plc, [("plant/share/alarm", noise.randbytes(10000)) for _ in range(3)], properties=expiry)
        for i in range(3):    # 10,000 bytes are 98 s of the share
            alarm = reader.message()
            assert alarm.topic == "plant/share/alarm" and 10000 - alarm.get("message_expiry_interval") >= 90 * i
            site.broker.barrier()
            site.broker.advance_clock(100)
        site.broker.advance_clock(250)
        bulk = reader.message()
        assert bulk.topic == "plant/share/bulk" and 10000 - bulk.get("message_expiry_interval") >= 330000 // 1024 - 5


@contextmanager
def publishing(broker, topic):
    """Publishes numbers until the block ends, then b"end". Yields the list of those that were acknowledged."""
    sent, stop = [], Event()

    def run():
        with client(broker, "plc") as plc:
            while not stop.wait(0.005):
                assert (plc.publish(topic, b"%d" % len(sent), 1).code or 0) < 0x80
                sent.append(b"%d" % len(sent))
            plc.publish(topic, b"end", 1)

    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(run)
        try:
            yield sent
        finally:
            stop.set()
        done.result()


def test_server_certificate_and_authority_rotate_under_load(tmp_path):
    old, new = Authority(tmp_path, "old"), Authority(tmp_path, "new")
    for ca in (old, new):
        ca.issue("server", extensions=SERVER)
        ca.issue("rotor")

    def install(name, *sources):
        (tmp_path / "next").write_text("".join(source.read_text() for source in sources))
        (tmp_path / "next").replace(tmp_path / name)

    def install_pair(name, ca):
        for kind in ("key", "pem"):
            install(f"{name}.{kind}", ca.folder / f"{name}.{kind}")

    def with_installed_files(conf):
        certs = certificates()
        for path, name in ((certs.ca, "ca.pem"), (old.pem, "ca.pem"), (certs.server_cert, "server.pem"), (certs.server_key, "server.key"),
                           (old.folder / "rotor", "rotor")):
            conf = conf.replace(str(path), str(tmp_path / name))
        return conf

    def is_admitted(server_ca, client_ca):
        """TLS 1.2 reports a refused client certificate in the handshake."""
        tls = ssl.create_default_context(cafile=server_ca.pem)
        tls.maximum_version = ssl.TLSVersion.TLSv1_2
        tls.load_cert_chain(client_ca.folder / "rotor.pem", client_ca.folder / "rotor.key")
        try:
            with tls.wrap_socket(socket.create_connection(("127.0.0.1", hub.port("ssl:sites")), 60), server_hostname="127.0.0.1"):
                return True
        except (ssl.SSLError, ConnectionError):
            return False

    def reconnect():
        site.gate.close()
        site.connect()

    install("ca.pem", old.pem)
    install_pair("server", old)
    install_pair("rotor", old)
    with Broker(with_installed_files(accepting(old)) + SMALL) as hub, \
            Site(old, "rotor", hub, UP % "rotor", make=lambda link: Broker(SMALL + with_installed_files(link))) as site:
        reader = client(hub, "reader", "plant/rotor/#", durable=True, keepalive=0)
        site.connect()
        with publishing(site.broker, "plant/rotor/t") as sent:
            install("ca.pem", old.pem, new.pem)
            install_pair("server", new)
            eventually(lambda: is_admitted(new, new))
            reconnect()
            install_pair("rotor", new)
            install("ca.pem", new.pem)
            eventually(lambda: not is_admitted(new, old))
            reconnect()

            new.issue("rotor", start=-7200, end=-3600)
            install_pair("rotor", new)
            eventually(lambda: "the new certificate has expired" in ok(site.broker, "alarms", "list"))
            reconnect()
            new.issue("server", extensions=SERVER, start=-7200, end=-3600)
            install_pair("server", new)
            await_log(hub, "the new certificate has expired")
            reconnect()
        assert sent and payloads(until(reader, b"end")) == sent

        site.broker.restart()    # a start has no previous certificate to keep
        eventually(lambda: any("certificate_refused" in line and "CN=rotor" in line and "certificate has expired" in line
                               for line in hub.log_text().splitlines()))
        site.gate.close()
        hub.restart()
        with Site(old, "rotor", hub, UP % "rotor", make=lambda link: Broker(SMALL + with_installed_files(link))) as later:
            later.gate.open()
            eventually(lambda: "certificate has expired" in federation_of(later.broker)["links"][0]["reason"])
