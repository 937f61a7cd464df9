"""ssl.server_name_indication is sent to the server and expected in its certificate."""
import socket
import ssl
import subprocess
import threading

import pytest

from support.nodes.api import Api
from support.nodes.broker import Broker, certificates


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """A certificate that names only broker.example."""
    folder, ca = tmp_path_factory.mktemp("named"), certificates().ca
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-CA", ca, "-CAkey",
                    ca.with_suffix(".key"), "-subj", "/CN=broker.example", "-addext", "subjectAltName=DNS:broker.example",
                    "-out", folder / "cert.pem", "-keyout", folder / "key.pem"], check=True, capture_output=True, timeout=60)
    return folder / "cert.pem", folder / "key.pem"


@pytest.fixture(scope="module")
def api():
    with Broker() as b:
        yield Api(b).login()


def serve_once(listening, pair, kind, seen):
    """Notes the name that the client sent, and whether it went on to speak its protocol."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*pair)
    context.sni_callback = lambda _, name, __: seen.update(name=name)
    with listening.accept()[0] as plain:
        listening.close()
        plain.settimeout(60)
        if kind == "pgsql":    # SSLRequest
            plain.recv(8)
            plain.sendall(b"S")
        try:
            with context.wrap_socket(plain, server_side=True) as secure:
                seen["spoke"] = secure.recv(1) != b""
        except (ssl.SSLError, ConnectionError):
            seen["spoke"] = False


@pytest.mark.parametrize("kind", ["mqtt", "elasticsearch", "pgsql"])    # OpenSSL itself, libcurl, libpq
@pytest.mark.parametrize("name, trusted, sent, accepted", [
    ("broker.example", True, "broker.example", True),
    ("other.example", True, "other.example", False),
    ("", True, None, False),
    ("disable", True, None, True),
    ("disable", False, None, False),
])
def test_the_name_is_sent_and_verified(api, pair, kind, name, trusted, sent, accepted):
    seen = {}
    with socket.create_server(("127.0.0.1", 0)) as listening:
        listening.settimeout(60)
        server = f"127.0.0.1:{listening.getsockname()[1]}"
        thread = threading.Thread(target=serve_once, args=(listening, pair, kind, seen))
        thread.start()
        tls = {"enable": True, "verify": "verify_peer", "server_name_indication": name,
               "cacertfile": str(certificates().ca if trusted else certificates().client_cert)}
        answer = api.post("/connectors_probe", {"type": kind, "name": "named", "server": server, "ssl": tls})
        thread.join()
    assert seen == {"name": sent, "spoke": accepted}, answer.text
