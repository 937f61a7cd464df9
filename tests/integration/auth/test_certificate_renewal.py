"""The files of a corporate PKI work as they come, a renewal is tried first, and the status describes what is presented."""
import os
import re
import socket
import ssl
from contextlib import suppress
from types import SimpleNamespace

import pytest

from support.mqtt.mqtt_raw import Client, Closed
from support.nodes.api import Api
from support.nodes.broker import Broker, certificates, not_in_static_file
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ctl, ok, run
from support.nodes.data_path import action
from support.nodes.lifecycle import Backlog
from support.servers.authority import AUTHORITY, Authority, moment, openssl
from support.servers.databases import Postgres
from support.servers.kafka_front import KafkaFront
from support.servers.targets import KafkaServer
from support.waiting import eventually

PASSWORD = "a-long-Passw0rd"
SECURE = f"profile = secure\ndashboard.default_password = {PASSWORD}\nnode.workers = 1\ndurable.shards = 1\nnode.managed_certs_secret = {PASSWORD}\n"
DAY_S = 86400
BUNDLE = "/certs/global/name/plant"


def issue(ca, name, usages="serverAuth,clientAuth", address="127.0.0.1", **dates):
    ca.issue(name, extensions=f"subjectAltName=IP:{address}\nextendedKeyUsage={usages}\n", **dates)
    return SimpleNamespace(leaf=(ca.folder / f"{name}.pem").read_text(), key=(ca.folder / f"{name}.key").read_text())


def install(path, text):
    path.with_suffix(".new").write_text(text)
    os.replace(path.with_suffix(".new"), path)


@pytest.fixture(scope="module")
def pki(tmp_path_factory):
    root = Authority(tmp_path_factory.mktemp("pki"), "root")
    ca = Authority(root.folder, "issuing", root)
    good, folder = issue(ca, "good"), ca.folder
    (folder / "reversed.pem").write_text(root.pem.read_text() + ca.chain + good.leaf)
    export = "pkcs12 -export -in good.pem -inkey good.key -certfile ca.pem -passout pass:secret"
    for command in (f"{export} -out good.pfx", f"{export} -legacy -out rc2.pfx", "pkey -in good.key -outform DER -out key.der",
                    "pkcs8 -topk8 -in good.key -outform DER -passout pass:secret -out locked.der",
                    "crl2pkcs7 -nocrl -certfile reversed.pem -outform DER -out der.p7b", "crl2pkcs7 -nocrl -certfile reversed.pem -out text.p7b",
                    "crl2pkcs7 -nocrl -certfile ../ca.pem -outform DER -out root.p7b", "x509 -in ../ca.pem -outform DER -out root.der"):
        openssl(*command.split(), cwd=folder)
    (folder / "windows.p7b").write_text((folder / "text.p7b").read_text().replace("PKCS7", "CERTIFICATE"), newline="\r\n")
    pairs = {"reversed": ("reversed.pem", "good.key"), "der": ("der.p7b", "key.der"), "text": ("text.p7b", "locked.der"),
             "windows": ("windows.p7b", "good.key")}
    forms = {name: f'certfile = "{folder / cert}", keyfile = "{folder / key}", password = secret' for name, (cert, key) in pairs.items()}
    return SimpleNamespace(root=root, ca=ca, good=good, forms=forms | {"pfx": f'certfile = "{folder}/good.pfx", password = secret'})


def listener(name, options, kind="ssl"):
    return f'listeners.{kind}.{name} {{ bind = "127.0.0.1:0", enable_authn = false, ssl_options {{ {options} }} }}\n'


def verifying(cacertfile, more=""):
    certs = certificates()
    return listener("plant", f'''certfile = "{certs.server_cert}", keyfile = "{certs.server_key}", cacertfile = "{cacertfile}"
                                 verify = verify_peer, fail_if_no_peer_cert = true, {more}''')


def presented(pki, port):
    with socket.create_connection(("127.0.0.1", port), timeout=30) as plain, \
            ssl.create_default_context(cafile=pki.root.pem).wrap_socket(plain, server_hostname="127.0.0.1") as s:
        return s.getpeercert()["subject"][0][0][1]


def alarms(api, prefix):
    return {a["name"].removeprefix(prefix): a["message"] for a in api.get("/alarms").json["data"] if a["name"].startswith(prefix)}


def upload(api, **parts):
    form = b"".join(b'--x\r\nContent-Disposition: form-data; name="%s"\r\n\r\n%s\r\n' % (name.encode(), part) for name, part in parts.items())
    return api.request("POST", BUNDLE, form + b"--x--\r\n", {"Content-Type": "multipart/form-data; boundary=x"})


def is_admitted(b, tls):
    with suppress(ssl.SSLError, Closed, OSError), Client(b.port("ssl:plant"), tls=tls) as c:
        return c.connect("plc").code == 0
    return False


def test_listeners_and_connectors_read_every_form(pki):
    trust = f'verify = verify_peer, cacertfile = "{pki.ca.folder}/root.p7b"'
    with Broker(SECURE + "".join(listener(name, form) for name, form in pki.forms.items())
                + listener("plant", f"{pki.forms['pfx']}, {trust}, fail_if_no_peer_cert = true")) as hub:
        assert {presented(pki, hub.port(f"ssl:{name}")) for name in pki.forms} == {"good"}
        with Broker(SECURE + "".join(f'connectors.mqtt.{name} {{ server = "127.0.0.1:{hub.port("ssl:plant")}", pool_size = 1, '
                                     f"ssl {{ enable = true, {trust}, {form} }} }}\n" for name, form in pki.forms.items())) as site:
            api = Api(site).login("admin", PASSWORD)
            eventually(lambda: [row["status"] for row in api.get("/connectors").json] == ["connected"] * len(pki.forms))
            assert [run("check", "-c", b.conf_file).returncode for b in (hub, site)] == [0, 0]


def test_a_connector_whose_server_asks_for_no_certificate_needs_no_client_usage(pki):
    issue(pki.ca, "outgoing", "serverAuth")
    files = f'certfile = "{pki.ca.folder}/outgoing.pem", keyfile = "{pki.ca.folder}/outgoing.key"'
    with Broker(SECURE + listener("plant", pki.forms["pfx"])) as hub, Broker(SECURE + f"""connectors.mqtt.up {{
            server = "127.0.0.1:{hub.port("ssl:plant")}", ssl {{ enable = true, cacertfile = "{pki.root.pem}", {files} }} }}""") as site:
        api = Api(site).login("admin", PASSWORD)
        eventually(lambda: api.get("/connectors").json[0]["status"] == "connected")
        site.advance_clock(120)
        assert not alarms(api, "listener_certificate/") and "clientAuth" not in ctl(site, "doctor").stdout


def test_libcurl_and_libpq_get_der_and_pfx_files(pki, tmp_path):
    (tmp_path / "ca.der").write_bytes(ssl.PEM_cert_to_DER_cert(certificates().ca.read_text()))
    tls = f"verify = verify_peer, {pki.forms['pfx']}"
    with Postgres(["SELECT 1"]) as db, Broker(SECURE + f"""dashboard.listeners.https {{ bind = "127.0.0.1:0"
            ssl_options {{ {tls}, cacertfile = "{pki.root.pem}", fail_if_no_peer_cert = true, versions = [tlsv1.2] }} }}""") as server, Broker(SECURE + f"""
            connectors.http.a {{ url = "https://127.0.0.1:{server.api_port("https")}"
                                 ssl {{ enable = true, {tls}, cacertfile = "{pki.ca.folder}/root.der" }} }}
            connectors.pgsql.a {{ server = "localhost:{db.port}", database = "{db.database}", username = "{db.user}", password = "{db.password}"
                                  ssl {{ enable = true, {tls}, cacertfile = "{tmp_path}/ca.der" }} }}""") as b:
        api = Api(b).login("admin", PASSWORD)
        eventually(lambda: all(row["status"] != "connecting" for row in api.get("/connectors").json))
        assert [row.get("status_reason") or row["status"] for row in api.get("/connectors").json] == ["connected"] * 2
        assert api.post(BUNDLE, {"chain": pki.good.leaf, "key": pki.good.key, "ca": certificates().ca.read_text()}).status == 204
        assert api.post("/connectors_probe", {"type": "pgsql", "name": "managed", "server": f"localhost:{db.port}", "database": db.database, "username": db.user,
                                              "password": db.password, "ssl": {"enable": True, "managed_certs": {"bundle_name": "plant"}}}).text == ""


def test_check_names_the_cause_and_the_remedy(pki, tmp_path):
    folder = pki.ca.folder
    issue(pki.ca, "client", "clientAuth")
    (tmp_path / "m.conf").write_text(
        SECURE + f'node.data_dir = "{tmp_path}"\n' + verifying(pki.ca.pem) + listener("locked", f'certfile = "{folder}/good.pfx"')
        + listener("old", f'certfile = "{folder}/rc2.pfx", password = secret')
        + listener("client", f'certfile = "{folder}/client.pem", keyfile = "{folder}/client.key"'))
    said = run("check", "-c", tmp_path / "m.conf").stdout
    for remedy in "partial_chain = true", "password of the PFX file", "openssl pkcs12 -legacy", "key usage serverAuth":
        assert remedy in said


def test_a_faulty_renewal_replaces_nothing(pki, tmp_path):
    not_in_static_file("GET /certs")
    live, chain = tmp_path / "live.pem", pki.ca.chain
    install(live, pki.good.leaf + chain + pki.good.key)
    new, unfit = issue(pki.ca, "new"), issue(pki.ca, "unfit", "codeSigning")
    files = f'certfile = "{live}", keyfile = "{live}"'
    with Broker(SECURE + verifying(pki.root.pem)) as hub, Broker(SECURE + listener("a", files) + listener("b", files, "wss") + f"""
            connectors.mqtt.up {{ server = "localhost:{hub.port("ssl:plant")}"
                                  ssl {{ enable = true, cacertfile = "{certificates().ca}", {files} }} }}""") as b:
        api = Api(b).login("admin", PASSWORD)

        def assert_in_use(name):
            assert [presented(pki, b.port(port)) for port in ("ssl:a", "wss:b")] == [name] * 2
            assert [row["subject"] for row in api.get("/certs").json if row["name"] == str(live)] == [f"CN={name}", "CN=issuing"]
            assert api.post("/connectors_probe", {"type": "mqtt", "name": "probe", "server": f"localhost:{hub.port('ssl:plant')}", "ssl": {
                "enable": True, "cacertfile": str(certificates().ca), "certfile": str(live), "keyfile": str(live)}}).status == 204

        assert_in_use("good")
        for text, cause in ((unfit.leaf + chain + unfit.key, "extended key usage"), (new.leaf + new.key, "lacks the issuing CA"),
                            (new.leaf + chain + pki.good.key, "not the certificate's")):
            install(live, text)
            assert "Warning: listener ssl:a" in ok(b, "conf", "reload")
            b.hurry_until(lambda cause=cause: cause in alarms(api, "listener_certificate/").get("connectors.mqtt.up", ""))
            assert set(alarms(api, "listener_certificate/")) == {"ssl:a", "wss:b", "connectors.mqtt.up"}
            assert_in_use("good")
        install(live, new.leaf + chain + new.key)
        ok(b, "conf", "reload")
        b.hurry_until(lambda: not alarms(api, "listener_certificate/"))
        assert_in_use("new")


def test_a_refused_renewal_is_used_once_the_previous_certificate_has_expired(pki, tmp_path):
    live, old, new = tmp_path / "live.pem", issue(pki.ca, "ending", end=3600), issue(pki.ca, "bare")
    install(live, old.leaf + pki.ca.chain + old.key)
    with Broker(SECURE + listener("a", f'certfile = "{live}", keyfile = "{live}"')) as b:
        install(live, new.leaf + new.key)
        assert "lacks the issuing CA" in ok(b, "conf", "reload")
        b.advance_clock(3700)
        eventually(lambda: ssl.get_server_certificate(("127.0.0.1", b.port("ssl:a"))) == new.leaf)


def test_a_renewal_is_used_only_within_its_dates(pki, tmp_path):
    live, chain = tmp_path / "live.pem", pki.ca.chain
    late, early, new = issue(pki.ca, "late", end=-60), issue(pki.ca, "early", start=3600), issue(pki.ca, "current")
    (tmp_path / "ca.ext").write_text(AUTHORITY)
    openssl("req", "-new", "-key", pki.ca.folder / "ca.key", "-subj", "/CN=issuing", "-out", "ca.csr", cwd=tmp_path)
    outdated = openssl("ca", "-batch", "-notext", "-config", pki.root.folder / "ca.conf", "-in", "ca.csr", "-extfile", "ca.ext",
                       "-startdate", moment(-DAY_S), "-enddate", moment(-60), cwd=tmp_path).decode()
    install(live, pki.good.leaf + chain + pki.good.key)
    with Broker(SECURE + listener("a", f'certfile = "{live}", keyfile = "{live}"')) as b:
        def leaf_after(text, cause):
            install(live, text)
            assert cause in ok(b, "conf", "reload")
            return ssl.get_server_certificate(("127.0.0.1", b.port("ssl:a")))

        assert leaf_after(late.leaf + chain + late.key, "new certificate has expired") == pki.good.leaf
        assert leaf_after(new.leaf + outdated + new.key, "issuing CA in the chain has expired") == pki.good.leaf
        install(live, new.leaf + chain + outdated + new.key)
        ok(b, "conf", "reload")
        eventually(lambda: presented(pki, b.port("ssl:a")) == "current")
        assert leaf_after(early.leaf + chain + early.key, "is not valid yet") == new.leaf
        b.advance_clock(3700)
        b.hurry_until(lambda: ssl.get_server_certificate(("127.0.0.1", b.port("ssl:a"))) == early.leaf)
        api = Api(b).login("admin", PASSWORD)
        b.hurry_until(lambda: not alarms(api, "listener_certificate/"))


def test_a_faulty_upload_replaces_no_managed_certificate(pki):
    not_in_static_file("managed certificates")
    with Broker(SECURE + listener("a", "managed_certs.bundle_name = plant") + verifying(pki.root.pem)) as b:
        api = Api(b).login("admin", PASSWORD)
        connector = {"type": "mqtt", "name": "up", "server": f"localhost:{b.port('ssl:plant')}", "pool_size": 1,
                     "ssl": {"enable": True, "cacertfile": str(certificates().ca), "managed_certs": {"bundle_name": "plant"}}}

        def renew(pair, chain=pki.ca.chain):
            assert api.post(BUNDLE, {"chain": pair.leaf + chain, "key": pair.key}).status == 204

        def shown():
            return next(row["subject"] for row in api.get("/certs").json if row["source"] == "bundle")

        renew(pki.good)
        port = int(b.hurry_until(lambda: re.search(r"ssl:a \S*:(\d+)", (b.data_dir / "listeners").read_text()))[1])
        assert api.post("/connectors", connector).status == 201 and api.post("/connectors_probe", connector).status == 204
        renew(issue(pki.ca, "alone"), "")
        b.hurry_until(lambda: sum("lacks the issuing CA" in text for text in alarms(api, "listener_certificate/").values()) == 2)
        assert (presented(pki, port), shown()) == ("good", "CN=good")
        renew(issue(pki.ca, "serving", "serverAuth"))
        b.hurry_until(lambda: presented(pki, port) == "serving" and "clientAuth" in alarms(api, "listener_certificate/").get("bundle:plant", ""))
        assert (api.post("/connectors_probe", connector).status, shown()) == (204, "CN=good")
        renew(issue(pki.ca, "both"))
        b.hurry_until(lambda: presented(pki, port) == "both" and not alarms(api, "listener_certificate/"))
        assert shown() == "CN=both"


def test_an_upload_may_be_pfx_or_der_and_a_deleted_one_is_not_presented(pki):
    not_in_static_file("managed certificates")
    pfx, p7b, key = ((pki.ca.folder / name).read_bytes() for name in ("good.pfx", "der.p7b", "locked.der"))
    with Broker(SECURE + verifying(pki.root.pem)) as b:
        api = Api(b).login("admin", PASSWORD)
        probe = {"type": "mqtt", "name": "up", "server": f"localhost:{b.port('ssl:plant')}",
                 "ssl": {"enable": True, "cacertfile": str(certificates().ca), "managed_certs": {"bundle_name": "plant"}}}
        for parts in {"chain": pfx}, {"chain": p7b, "key": key}:
            refusal = upload(api, **parts, key_password=b"wrong")
            assert refusal.status == 400 and "password" in refusal.text
            assert upload(api, **parts, key_password=b"secret\n").status == 204
            assert api.post("/connectors_probe", probe).status == 204
            assert api.delete(BUNDLE).status == 204
        assert api.post(BUNDLE, {"chain": pki.good.leaf, "key": pki.good.key}).status == 204
        assert api.post("/connectors_probe", probe).status == 400


def test_check_reads_the_dates_of_a_pfx_file(pki, tmp_path):
    (tmp_path / "m.conf").write_text(SECURE + f"""node.data_dir = "{tmp_path}"
        connectors.mqtt.up {{ server = "127.0.0.1:1", ssl {{ enable = true, {pki.forms['pfx']} }} }}""")
    assert "certificate of connectors.mqtt.up expires in 0 days" in run("check", "-c", tmp_path / "m.conf").stdout


def test_kafka_clients_take_a_renewal_and_lose_nothing(pki, tmp_path):
    not_in_static_file("Kafka")
    live, new, sent = tmp_path / "live.pem", issue(pki.ca, "kafka"), []
    install(live, pki.good.leaf + pki.ca.chain + pki.good.key)
    with KafkaServer() as kafka, KafkaFront(kafka.address, {"plant": "secret"}, pki.root.pem) as front:
        for topic in "out", "orders":
            kafka.tell(f"topic {topic} 1")
        server = f"""bootstrap_hosts = "{front.address}", authentication {{ mechanism = plain, username = plant, password = secret }}
                     ssl {{ enable = true, cacertfile = "{certificates().ca}", certfile = "{live}", keyfile = "{live}" }}
                     resource_opts.health_check_interval = 1s, connect_timeout = 1m"""
        with Broker(SECURE + action("kafka_producer", "out", server, 'topic = out, message.value = "${payload}"') + f"""
                connectors.kafka_consumer.in {{ {server} }}
                sources.kafka_consumer.in {{ connector = in, parameters.topic = orders }}""") as b, Client(b.port()) as c:
            def publish_and_list_names():
                sent.append(f"m{len(sent)}")
                assert c.publish("out/t", sent[-1], 1).code < 0x80
                return set(front.presented.copy().values())

            api = Api(b).login("admin", PASSWORD)
            eventually(lambda: {row["status"] for kind in ("connectors", "actions", "sources") for row in api.get(f"/{kind}").json} == {"connected"})
            assert c.connect("plc").code == 0 and publish_and_list_names() == {"good"}
            install(live, new.leaf + pki.ca.chain + new.key)
            eventually(lambda: publish_and_list_names() == {"kafka"}, pause=0.2)
            eventually(lambda: len(kafka.read("out")) >= len(sent))
            assert [m["value"] for m in kafka.read("out")] == sent


def test_nodes_still_connect_after_a_faulty_renewal(pki, tmp_path):
    live = tmp_path / "live.pem"
    install(live, pki.ca.chain + pki.good.leaf + pki.good.key)

    def make(number, conf):
        files = pki.forms["pfx"] if number else f'certfile = "{live}", keyfile = "{live}"'
        return Node(conf + f'cluster.link.ssl_options {{ enable = true, cacertfile = "{pki.ca.folder}/root.der", {files} }}')

    cluster = Cluster(2, SECURE, make=make)
    with cluster as (one, two):
        api = Api(one).login("admin", PASSWORD)
        assert not alarms(api, "listener_certificate/") and "names_other_node" not in one.log_text()
        for new, cause in ((issue(Authority(tmp_path, "foreign"), "node"), "issuer"), (issue(pki.ca, "moved", address="127.0.0.9"), "lacks the name"),
                           (issue(pki.ca, "server", "serverAuth"), "clientAuth")):
            loads = one.log_text().count("cluster_certificates_read")
            install(live, new.leaf + pki.ca.chain + new.key)
            eventually(lambda cause=cause: cause in alarms(api, "listener_certificate/").get("cluster", ""))
            eventually(lambda loads=loads: one.log_text().count("cluster_certificates_read") > loads)
        assert "clientAuth" in ctl(one, "doctor").stdout and "clientAuth" in run("check", "-c", one.conf_file).stdout
        two.kill9()
        cluster.start(two)
        Backlog(two)


@pytest.mark.parametrize("cause", ["not the certificate's", "clientAuth"], ids=["without_key", "only_serverAuth"])
def test_a_node_shows_its_working_certificate_until_a_der_renewal_fits(pki, tmp_path, cause):
    not_in_static_file("GET /certs")
    cert, key, new = tmp_path / "node.crt", tmp_path / "node.key", issue(pki.ca, "binary")
    unfit = issue(pki.ca, "half", "serverAuth")
    install(cert, pki.good.leaf)
    install(key, pki.good.key)
    links = f'cluster.link.ssl_options {{ enable = true, cacertfile = "{pki.ca.pem}", certfile = "{cert}", keyfile = "{key}" }}'
    with Cluster(1, SECURE, make=lambda _, conf: Node(conf + links)) as (node,):
        api, loads = Api(node).login("admin", PASSWORD), node.log_text().count("cluster_certificates_read")

        def shown():
            return [row["subject"] for row in api.get("/certs").json if row["name"] == str(cert)]

        install(cert, unfit.leaf)
        if cause == "clientAuth":
            install(key, unfit.key)
        assert shown() == ["CN=good"]
        node.hurry_until(lambda: cause in alarms(api, "listener_certificate/").get("cluster", ""))
        cert.write_bytes(ssl.PEM_cert_to_DER_cert(new.leaf))
        install(key, new.key)
        node.hurry_until(lambda: not alarms(api, "listener_certificate/") and node.log_text().count("cluster_certificates_read") > loads)
        assert shown() == ["CN=binary"]


def test_nodes_compare_a_binary_crl(tmp_path):
    ca = Authority(tmp_path, "plant")

    def make(_, conf):
        node = Node(conf + 'crl_cache.files = ["${EMQX_ETC_DIR}/plant.crl"]')
        (node.folder / "plant.crl").write_bytes(ca.crl())
        return node

    with Cluster(2, SECURE, make=make) as (one, two):
        eventually(lambda: "plant.crl" in ctl(one, "conf", "cluster_sync", "status").stdout)
        (two.folder / "plant.crl").write_bytes((one.folder / "plant.crl").read_bytes())
        eventually(lambda: "All configuration synchronized" in ctl(one, "conf", "cluster_sync", "status").stdout)


def test_a_client_that_no_crl_covers_is_an_alarm_until_it_gets_in(tmp_path):
    ca, crl = Authority(tmp_path, "plant"), tmp_path / "plant.crl"
    crl.write_bytes(ca.crl(extensions="issuingDistributionPoint=critical,@point\n[point]\nfullname=URI:http://127.0.0.1:1/crl\n"))
    tls = ca.client("plc")
    with Broker(SECURE + verifying(ca.pem, "enable_crl_check = true") + f'crl_cache.files = ["{crl}"]') as b:
        api = Api(b).login("admin", PASSWORD)
        assert not is_admitted(b, tls)
        assert "CN=plc" in b.hurry_until(lambda: alarms(api, "certificate_status_unknown"))[""]
        crl.write_bytes(ca.crl())
        b.hurry_until(lambda: is_admitted(b, tls))
        b.hurry_until(lambda: not alarms(api, "certificate_status_unknown"))


def test_a_client_with_an_expired_certificate_is_an_alarm_until_it_is_renewed(tmp_path):
    ca = Authority(tmp_path, "plant")
    with Broker(SECURE + verifying(ca.pem)) as b:
        api = Api(b).login("admin", PASSWORD)
        assert not is_admitted(b, ca.client("plc", start=-9 * DAY_S, end=-2 * DAY_S))
        assert "has expired: 1; the first is CN=plc" in b.hurry_until(lambda: alarms(api, "certificate_expiry/clients"))[""]
        assert is_admitted(b, ca.client("plc"))
        b.hurry_until(lambda: not alarms(api, "certificate_expiry/clients"))


def test_the_alarm_names_what_is_wrong_with_a_new_ca_file(pki, tmp_path):
    live = tmp_path / "ca.pem"
    install(live, pki.root.pem.read_text())
    with Broker(SECURE + verifying(live) + listener("partial", f'{pki.forms["pfx"]}, cacertfile = "{pki.ca.pem}", verify = verify_peer, partial_chain = true')) as b:
        def alarms_with(text):
            install(live, text)
            ctl(b, "conf", "reload")
            return alarms(Api(b).login("admin", PASSWORD), "listener_certificate/")

        assert "cacertfile: " in alarms_with("<html>")["ssl:plant"]
        assert "without its root" in alarms_with(pki.ca.pem.read_text())["ssl:plant"]
        b.restart()
        assert "without its root" in ok(b, "alarms", "list")
        assert alarms_with(pki.root.pem.read_text()) == {}
