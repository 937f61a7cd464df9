"""How nodes prove to each other that they belong together: a cookie, or certificates with a configured name."""
import json
import re
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker, BrokerFailed
from support.nodes.cluster import Cluster, Node
from support.nodes.ctl import ok, run
from support.nodes.lifecycle import members, pod, wait_until_ready
from support.nodes.link_certificate import VERIFYING_LISTENER, WRITTEN_DEFAULT_FILES, with_default_files
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

TLS = "cluster.link.ssl_options.enable = true\n"
COOKIE = 'node.cookie = "the secret of the nodes"\n'
BOTH = "extendedKeyUsage=serverAuth,clientAuth\n"


def assert_third_is_kept_out(settings, *complaints, prepare=lambda node: node):
    """settings(number) is the configuration of each of three nodes."""
    cluster = Cluster(3, TLS, later=1, make=lambda number, conf: prepare(pod(number, conf + settings(number))))
    with cluster as (one, two, three):
        wait_until_ready(one, two)
        starting = cluster.threads.submit(three.start)
        eventually(lambda: all(re.search(c, one.log_text() + three.log_text()) for c in complaints))
        assert "tls=yes" in one.log_text() and sorted(members(one)) == [1, 2]
        eventually(lambda: "1 connected" in three.probe("/readyz")[1])
        three.process.terminate()
        with pytest.raises(BrokerFailed, match="ended with status 0"):
            starting.result()


def test_without_certificates_only_nodes_with_the_same_cookie_connect():
    assert_third_is_kept_out(lambda number: f'node.cookie = "{"another long secret" if number == 2 else "the secret of the nodes"}"',
                             "node.cookie and cluster.name must be the same")


def test_an_abandoned_handshake_with_the_right_cookie_blames_no_certificate():
    own = ("127.0.0.1", free_port())
    with socket.create_server(("127.0.0.1", 0)) as seed:
        conf = COOKIE + f"""cluster.bootstrap_wait = 0s
                   cluster.static.seeds = ["127.0.0.1:{own[1]}", "127.0.0.1:{seed.getsockname()[1]}"]"""
        with Cluster(1, TLS + conf, addresses=[f"127.0.0.1:{own[1]}"]) as (node,):
            seed.settimeout(30)
            with seed.accept()[0] as dialled, socket.create_connection(own, timeout=30) as peer:
                peer.sendall(dialled.recv(4096))    # the node's own ClientHello
                assert peer.recv(4096)
            eventually(lambda: "did not finish the TLS handshake" in node.log_text())
            assert "certificate verification" not in node.log_text()


def test_certificates_are_verified_by_the_configured_name_and_not_by_address(tmp_path):
    authority = Authority(tmp_path, "links")
    for name in ("nodes", "stranger"):
        authority.issue(name, extensions=f"subjectAltName=DNS:{name}.example\nextendedKeyUsage=serverAuth,clientAuth\n")

    def settings(number):
        name = "stranger" if number == 2 else "nodes"
        return f"""cluster.link.ssl_options {{
            peer_name = "nodes.example", cacertfile = "{authority.pem}"
            certfile = "{authority.folder}/{name}.pem", keyfile = "{authority.folder}/{name}.key"
        }}"""

    assert_third_is_kept_out(settings, 'expected=nodes.example presented="stranger.example"',
                             r'cluster_connection_failed peer=127.0.0.1 reason=".*alert bad certificate"',
                             'cluster_own_certificate_invalid certfile=.*stranger.pem reason="hostname mismatch"')


def test_a_revoked_node_is_disconnected_and_kept_out(tmp_path):
    authority = Authority(tmp_path, "links")
    for number in range(3):
        authority.issue(f"n{number}", extensions="subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n")
    authority.crl()

    def node(number, conf):
        return Node(conf + f"""profile = secure, crl_cache.files = ["{authority.folder}/crl.pem"]
            cluster.link.ssl_options {{ cacertfile = "{authority.pem}"
                certfile = "{authority.folder}/n{number}.pem", keyfile = "{authority.folder}/n{number}.key" }}""")

    with Cluster(3, TLS + "node.workers = 1\ndurable.shards = 1\n", make=node) as (one, two, three):
        assert "crl_unused" not in one.log_text()
        authority.revoke("n2")
        authority.crl()
        eventually(lambda: all("certificate revoked" in other.log_text() for other in (one, two)))
        eventually(lambda: "alert certificate revoked" in three.log_text())    # a new handshake
        eventually(lambda: sorted(json.loads(ok(one, "cluster", "status", "--json"))["running_nodes"]) == ["n1@127.0.0.1", "n2@127.0.0.1"])

        one.stop()    # it returns without the CRL, and so cannot know that the third node is revoked
        (authority.folder / "crl.pem").unlink()
        with ThreadPoolExecutor() as pool:    # the node ends with the thread that started it
            started = pool.submit(one.start)
            eventually(lambda: "unable to get certificate CRL" in one.log_text())
            authority.crl()
            started.result()
            eventually(lambda: sorted(json.loads(ok(one, "cluster", "status", "--json"))["running_nodes"]) == ["n1@127.0.0.1", "n2@127.0.0.1"])
            one.stop()
        three.kill9()


def test_an_intermediate_ca_is_trusted_without_its_root(tmp_path):
    root = Authority(tmp_path, "root")
    links, other = Authority(tmp_path, "links", root), Authority(tmp_path, "other", root)
    for authority in (links, other):
        authority.issue("node", extensions="subjectAltName=IP:127.0.0.1\nextendedKeyUsage=serverAuth,clientAuth\n")
        (authority.folder / "chain.pem").write_text((authority.folder / "node.pem").read_text() + authority.chain + root.pem.read_text())

    def settings(number):
        folder = (other if number == 2 else links).folder
        return f'cluster.link.ssl_options {{ cacertfile = "{links.pem}", certfile = "{folder}/chain.pem", keyfile = "{folder}/node.key" }}'

    assert_third_is_kept_out(settings, r"cluster_own_certificate_invalid certfile=\S*other/chain.pem")


@pytest.mark.parametrize("conf, reason", [
    ("profile = secure", "node.cookie is not set"),
    ('profile = secure\nnode.cookie = "emqxsecretcookie"', "EMQX's default, which the secure profile refuses"),
    ('node.cookie = "secret"\ncluster.link.ssl_options.cacertfile = "missing.pem"',
     "cluster.link.ssl_options.cacertfile: No such file"),
])
def test_a_node_without_usable_credentials_says_what_to_set(conf, reason):
    address = f"127.0.0.1:{free_port()}"
    with pytest.raises(BrokerFailed, match=reason), Node(f"""
            cluster {{ discovery_strategy = static, static.seeds = ["{address}"], link.bind = "{address}" }}
            {conf}"""):
        pass


@pytest.fixture(scope="module")
def plant(tmp_path_factory):
    """One CA for the brokers and the devices."""
    authority = Authority(tmp_path_factory.mktemp("plant"), "plant")
    authority.issue("broker", extensions="subjectAltName=IP:127.0.0.1,DNS:one.nodes.example\n" + BOTH)
    authority.issue("device", extensions="extendedKeyUsage=clientAuth\n")
    return authority


def files_of(authority, name):
    return f'cacertfile = "{authority.pem}", certfile = "{authority.folder}/{name}.pem", keyfile = "{authority.folder}/{name}.key"'


@pytest.mark.parametrize("written, complaint", [
    (COOKIE, "node.cookie and cluster.name must be the same"),
    (WRITTEN_DEFAULT_FILES + '\ncluster.link.ssl_options.peer_name = ".nodes.example"', "cluster_peer_name_mismatch expected=.nodes.example"),
], ids=["cookie", "peer_name"])
def test_the_certificate_of_a_device_admits_no_node(plant, written, complaint):
    device = f'cluster.link.ssl_options {{ {files_of(plant, "device")}, peer_name = one.nodes.example }}'
    assert_third_is_kept_out(lambda number: device if number == 2 else VERIFYING_LISTENER + written, complaint,
                             prepare=lambda node: with_default_files(node, plant, "broker"))


def test_a_device_ca_far_below_the_ca_of_the_nodes_admits_no_node(plant, tmp_path):
    devices = Authority(tmp_path, "devices", Authority(tmp_path, "site", plant))
    devices.issue("device", extensions="subjectAltName=IP:127.0.0.1\n" + BOTH)
    with (devices.folder / "device.pem").open("a") as file:
        file.write(devices.chain)
    device = files_of(devices, "device").replace(str(devices.pem), str(plant.pem))
    listener = f'{VERIFYING_LISTENER}listeners.ssl.devices.ssl_options {{ cacertfile = "{devices.pem}", partial_chain = true }}\n'
    assert_third_is_kept_out(lambda number: f"cluster.link.ssl_options {{ {device} }}" if number == 2 else
                             f"{listener}cluster.link.ssl_options {{ {files_of(plant, 'broker')} }}",
                             "cluster_peer_has_client_certificate", prepare=lambda node: with_default_files(node, plant, "broker"))


def test_check_refuses_credentials_that_were_not_written_for_nodes(plant, tmp_path):
    below, other = Authority(tmp_path, "devices", plant), Authority(tmp_path, "other")
    (tmp_path / "both.pem").write_text(other.pem.read_text() + plant.pem.read_text())
    links = f"cluster.link.ssl_options {{ {files_of(plant, 'broker')} }}\n"

    def clients_of(file):
        return f'{VERIFYING_LISTENER}listeners.ssl.devices.ssl_options.cacertfile = "{file}"\n'

    for conf, status, said in [
        ("", 1, f"`{WRITTEN_DEFAULT_FILES}`"),    # EMQX's public cookie does not replace them
        ('cluster.link.ssl_options.certfile = ""', 0, "cluster_cookie_is_default"),
        (COOKIE, 0, "cluster_default_certificates_unused"),
        (f'cluster.link.ssl_options {{ certfile = "{plant.folder}/broker.pem", keyfile = "{plant.folder}/broker.key" }}', 1,
         '`cluster.link.ssl_options { cacertfile = "${EMQX_ETC_DIR}/certs/cacert.pem" }`'),
        (WRITTEN_DEFAULT_FILES, 0, "0 errors"),
        (VERIFYING_LISTENER + WRITTEN_DEFAULT_FILES, 1, 'cluster_ca_is_shared listener=listeners.ssl.devices names_of_this_node="one.nodes.example"'),
        (links + clients_of(tmp_path / "both.pem"), 1, "cluster_ca_is_shared"),
        (links + clients_of(below.pem), 1, "cluster_ca_is_shared"),
        (links + clients_of(other.pem), 0, "0 errors"),
        ('node.cookie = "fifteen letters"', 1, "at least 16 characters"),
        ('node.cookie = "sixteen letters."', 0, "0 errors"),
    ]:
        node = with_default_files(Node('cluster { discovery_strategy = static, static.seeds = ["127.0.0.1:9"] }\n' + conf), plant, "broker")
        checked = run("check", "-c", node.conf_file, "--data", node.data_dir)
        shutil.rmtree(node.folder)
        assert checked.returncode == status and said in checked.stdout, (conf, checked.stdout)


def test_a_listener_cannot_be_given_the_ca_of_the_nodes(plant):
    cluster = Cluster(1, TLS + WRITTEN_DEFAULT_FILES, make=lambda _, conf: with_default_files(Node(conf), plant, "broker"))
    with cluster as (node,):
        answer = Api(node).login().post("/listeners", {"type": "ssl", "name": "devices", "bind": "127.0.0.1:0",
                                                       "ssl_options": {"verify": "verify_peer"}})
        assert answer.status == 400 and "would pass as a node's" in answer.text
        node.stop()
        node.conf_file.write_text(node.conf_file.read_text() + VERIFYING_LISTENER)
        with pytest.raises(BrokerFailed, match="cluster_ca_is_shared"):
            node.start()
        node.kill9()


def test_a_cluster_with_a_cookie_restarts_beside_the_default_files(plant):
    cluster = Cluster(1, TLS + COOKIE, make=lambda _, conf: with_default_files(Node(conf), plant, "broker"))
    with cluster as (node,):
        node.stop()
        assert run("check", "-c", node.conf_file, "--data", node.data_dir).returncode == 0
        cluster.start(node)


def test_a_short_cookie_starts_no_cluster():
    with pytest.raises(BrokerFailed, match="cannot start: .*at least 16 characters"), Cluster(1, TLS + "node.cookie = short"):
        pass
    with Broker("node.cookie = short") as single:
        single.stop()
        address = f"127.0.0.1:{free_port()}"
        single.conf_file.write_text(single.conf_file.read_text() +
                                    f'cluster {{ discovery_strategy = static, static.seeds = ["{address}"], link.bind = "{address}" }}')
        with pytest.raises(BrokerFailed, match="at least 16 characters"):
            single.start()
        single.kill9()


def test_an_existing_cluster_keeps_its_short_cookie_and_takes_new_nodes():
    cluster = Cluster(2, "node.cookie = short", later=1)
    cluster.nodes[0].conf_file.write_text(cluster.nodes[0].conf_file.read_text() + "\ncluster.bootstrap_wait = 0s\n")
    with cluster as nodes:
        nodes[0].stop()
        for node in nodes:
            node.conf_file.write_text(node.conf_file.read_text() + "\n" + TLS)
        checked = run("check", "-c", nodes[0].conf_file, "--data", nodes[0].data_dir)
        assert checked.returncode == 0 and "cluster_cookie_is_weak" in checked.stdout
        for node in nodes:
            cluster.start(node)
        assert sorted(members(nodes[1])) == [1, 2]


@pytest.mark.parametrize("conf, status, said", [
    ("discovery_strategy = static", 0, "runs alone"),
    ('discovery_strategy = dns, dns.name = "nodes.example"', 0, "waits for 3 nodes"),
    ('discovery_strategy = static, static.seeds = ["a", "b"]', 0, "waits for 2 nodes"),
    ('discovery_strategy = static, static.seeds = ["a", "b"], bootstrap_expect = 1', 0, "set cluster.bootstrap_wait"),
    ('discovery_strategy = static, static.seeds = ["a"], proto_dist = inet_tls', 1, "asks for TLS"),
])
def test_check_says_what_the_first_start_needs(tmp_path, conf, status, said):
    (tmp_path / "m.conf").write_text(f'profile = legacy\nnode.data_dir = "{tmp_path}"\ncluster {{ {conf} }}')
    checked = run("check", "-c", tmp_path / "m.conf")
    assert checked.returncode == status and said in checked.stdout + checked.stderr


def test_static_discovery_without_seeds_is_one_node():
    with Node("cluster.discovery_strategy = static") as node:
        assert node.port() > 0 and "runs alone" in node.log_text()
