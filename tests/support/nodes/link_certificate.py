"""Certificates for the links between nodes."""
import os
import shutil
import struct
import subprocess

from support.nodes.broker import shim

WRITTEN_DEFAULT_FILES = ('cluster.link.ssl_options { cacertfile = "${EMQX_ETC_DIR}/certs/cacert.pem", '
                         'certfile = "${EMQX_ETC_DIR}/certs/cert.pem", keyfile = "${EMQX_ETC_DIR}/certs/key.pem" }')
VERIFYING_LISTENER = '\nlisteners.ssl.devices { bind = "127.0.0.1:0", ssl_options.verify = verify_peer }\n'


def with_default_files(node, authority, name):
    """Puts the CA and one of its certificates where a TLS listener looks for them by default."""
    (node.folder / "certs").mkdir()
    for default, path in (("cacert.pem", "ca.pem"), ("cert.pem", f"{name}.pem"), ("key.pem", f"{name}.key")):
        shutil.copy(authority.folder / path, node.folder / "certs" / default)
    return node


def link_certificate(folder, addresses):
    """Returns the settings. All nodes share one self-signed certificate, dated yesterday because clocks also go back."""
    (folder / "yesterday").write_bytes(struct.pack("=q", -86400 * 10**9))
    names = "subjectAltName=" + ",".join(f"IP:{address}" for address in addresses)
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout",
                    folder / "node.key", "-out", folder / "node.pem", "-subj", "/CN=node", "-days", "30", "-addext", names],
                   check=True, capture_output=True, timeout=60,
                   env={**os.environ, "LD_PRELOAD": str(shim("clock_step")), "CLOCK_STEP_FILE": str(folder / "yesterday")})
    return "\n".join([f'cluster.link.ssl_options {{ enable = true, cacertfile = "{folder}/node.pem"',
                      f'certfile = "{folder}/node.pem", keyfile = "{folder}/node.key" }}'])
