"""What tests of authentication share: a login and its code, counters, chains as configuration."""
import json

from support.mqtt.mqtt_raw import Client
from support.nodes.ctl import ok as ctl

BAD_PASSWORD, NOT_AUTHORIZED, UNAVAILABLE, BUSY = 0x86, 0x87, 0x88, 0x89


def metrics(b):
    lines = (line.partition(":") for line in ctl(b, "broker", "metrics").splitlines())
    return {name.strip(): int(value) for name, _, value in lines}


def refused(b, before=None):
    """Logins refused since `before`, by reason."""
    now, prefix = metrics(b), "authentication.refused."
    return {name[len(prefix):]: n - (before or {}).get(name, 0) for name, n in now.items()
            if name.startswith(prefix) and n != (before or {}).get(name, 0)}


def code(b, username=None, password=None, client_id="", listener="tcp:default", version=5):
    with Client(b.port(listener), version) as c:
        return c.connect(client_id, username=username, password=password).code


def may_publish(b, topic, username=None, password=None, listener="tcp:default", client_id=""):
    with Client(b.port(listener)) as c:
        assert c.connect(client_id, username=username, password=password).code == 0
        return c.publish(topic, b"", 1).code != NOT_AUTHORIZED


def chain(*authenticators):
    """As HOCON, of which JSON is a part."""
    return "authentication = " + json.dumps(list(authenticators))
