"""How nodes prove to each other that they belong together: a cookie, or certificates with a configured name."""
import re

import pytest

from support.nodes.broker import BrokerFailed
from support.nodes.cluster import Cluster, Node
from support.nodes.lifecycle import members, pod, wait_until_ready
from support.nodes.ports import free_port
from support.servers.authority import Authority
from support.waiting import eventually

TLS = "cluster.link.ssl_options.enable = true\n"


def assert_third_is_kept_out(settings, *complaints):
    """settings(number) is the configuration of each of three nodes."""
    cluster = Cluster(3, TLS, later=1, make=lambda number, conf: pod(number, conf + settings(number)))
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
    assert_third_is_kept_out(lambda number: f'node.cookie = "{"another" if number == 2 else "a long secret"}"',
                             "node.cookie and cluster.name must be the same")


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
