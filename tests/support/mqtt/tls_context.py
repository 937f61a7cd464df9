"""The TLS context of a test client."""
import ssl
from support.nodes.broker import certificates


def context(cert=False, **attributes):
    certs = certificates()
    c = ssl.create_default_context(cafile=certs.ca)
    if cert:
        c.load_cert_chain(certs.client_cert, certs.client_key)
    for name, value in attributes.items():
        setattr(c, name, value)
    return c
