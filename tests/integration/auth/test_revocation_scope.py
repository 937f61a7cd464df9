"""Partitioned and delta revocation lists, and servers that redirect."""
import ssl
from types import SimpleNamespace

import pytest

from support.mqtt.mqtt_raw import Client
from support.nodes.broker import Broker, certificates
from support.nodes.login import NOT_AUTHORIZED, UNAVAILABLE, ctl
from support.servers.authority import Authority
from support.servers.http_auth import HttpAuth

CLIENT = "extendedKeyUsage=clientAuth\n"
DELTA_INDICATOR = "2.5.29.27=critical,ASN1:INTEGER:1\n"


def partition(url):
    return f"issuingDistributionPoint=critical,@scope\n[scope]\nfullname=URI:{url}\n"


def listener(name, ca, more):
    certs = certificates()
    return (f'listeners.ssl.{name} {{ enable = true, bind = "127.0.0.1:0", ssl_options {{ cacertfile = "{ca.pem}", '
            f'certfile = "{certs.server_cert}", keyfile = "{certs.server_key}", verify = verify_peer, {more} }} }}\n')


def code(b, tls, name="ssl:lists"):
    """A certificate that is known to be revoked is refused in the handshake; that counts as not authorized."""
    try:
        with Client(b.port(name), tls=tls) as c:
            return c.connect().code
    except ssl.SSLError as error:
        assert "REVOKED" in str(error)
        return NOT_AUTHORIZED


@pytest.fixture(scope="module")
def plant(tmp_path_factory):
    """The node has partition 1 as a file."""
    ca = Authority(tmp_path_factory.mktemp("scope"), "plant")
    with HttpAuth() as server:
        (ca.folder / "1.crl").write_bytes(ca.crl(extensions=partition(server.url + "/1.crl")))
        conf = (listener("lists", ca, "enable_crl_check = true") + listener("ocsp", ca, "ocsp.check_clients = true") +
                f'crl_cache.files = ["{ca.folder}/1.crl"]')

        def client(name, path):
            return ca.client(name, extensions=f"{CLIENT}crlDistributionPoints=URI:{server.url}{path}\n")

        with Broker(conf, listeners=()) as b:
            yield SimpleNamespace(b=b, ca=ca, server=server, client=client)


def test_a_partition_says_nothing_of_the_certificates_of_another(plant):
    revoked, good = plant.client("revoked-in-2", "/2.crl"), plant.client("good-in-2", "/2.crl")
    plant.ca.revoke("revoked-in-2")
    plant.server.answers["/2.crl"] = (200, plant.ca.crl(extensions=partition(plant.server.url + "/2.crl")))
    plant.server.answers["/swapped.crl"] = plant.server.answers["/2.crl"]
    assert (code(plant.b, revoked), code(plant.b, good)) == (NOT_AUTHORIZED, 0)
    assert code(plant.b, plant.client("in-1", "/1.crl")) == 0
    assert code(plant.b, plant.client("in-3", "/unreachable.crl")) == UNAVAILABLE
    assert code(plant.b, plant.client("in-4", "/swapped.crl")) == UNAVAILABLE


def test_a_delta_list_revokes_and_one_that_is_missing_is_reported(plant):
    revoked, good = plant.client("revoked-in-delta", "/base.crl"), plant.client("good-in-delta", "/base.crl")
    for base, delta in (("/base.crl", "/delta.crl"), ("/alone.crl", "/missing.crl")):
        plant.server.answers[base] = (200, plant.ca.crl(extensions=f"freshestCRL=URI:{plant.server.url}{delta}\n"))
    plant.ca.revoke("revoked-in-delta")
    plant.server.answers["/delta.crl"] = (200, plant.ca.crl(extensions=DELTA_INDICATOR))
    assert (code(plant.b, revoked), code(plant.b, good)) == (NOT_AUTHORIZED, 0)
    assert code(plant.b, plant.client("only-a-delta", "/delta.crl")) == UNAVAILABLE
    assert code(plant.b, plant.client("without-delta", "/alone.crl")) == 0
    assert f"crl/{plant.server.url}/missing.crl" in ctl(plant.b, "alarms", "list")


def test_a_list_behind_a_redirect_is_fetched(plant):
    plant.server.answers |= {"/old.crl": (302, "/new.crl"), "/new.crl": (200, plant.ca.crl()), "/loop.crl": (302, "/loop.crl")}
    assert code(plant.b, plant.client("redirected", "/old.crl")) == 0
    assert code(plant.b, plant.client("in-a-loop", "/loop.crl")) == UNAVAILABLE


def test_an_ocsp_answer_behind_a_redirect_counts(plant):
    plant.server.answers |= {"/moved": (302, "/ocsp"), "/ocsp": lambda request: (200, plant.ca.ocsp(request[3]))}
    tls = plant.ca.client("asked-about", extensions=f"{CLIENT}authorityInfoAccess=OCSP;URI:{plant.server.url}/moved\n")
    assert code(plant.b, tls, "ssl:ocsp") == 0
