"""The files that an operator applies to a line of gateways, and probes of what a node then does."""
import base64
import itertools

from support.nodes.devices import Watcher, command, login
from support.nodes.login import may_publish

_numbers = itertools.count()


def tag_list(limit):
    return f"name,address,writable,max\nspeed,0,true,{limit}\n"


def access_rules(denied):
    return f'{{deny, all, all, ["secret/{denied}"]}}.\n{{allow, all}}.\n'


def devices(port, tags_file="tags.csv"):
    """The device dN, which only node N reads."""
    return "".join(f'devices.d{n} {{ driver = modbus, topic = "plant/d{n}", tcp = "127.0.0.1:{port}", unit_id = {n}, retain = true\n'
                   f'writers = [scada], nodes = ["n{n}@127.0.0.1"], tags_file = "{tags_file}" }}\n' for n in (1, 2, 3))


def rule_source(path="rules.conf"):
    return f'authorization.sources = [{{ type = file, path = "{path}" }}]\n'


def upload(api, device, content, name="tags.csv"):
    return api.put(f"/configs/devices/{device}/tags_file", {"name": name, "content": base64.b64encode(content.encode()).decode()})


def write_result(node, device, value):
    """The answer to a command that sets the tag `speed`."""
    name = f"probe-{next(_numbers)}"
    with login(node, name, f"plant/{device}/cmd_resp") as client:
        client.publish(f"plant/{device}/cmd", command(name, "speed", value), qos=1)
        return Watcher(client).until(f"plant/{device}/cmd_resp", id=name)["result"]


def is_denied(node, secret):
    return not may_publish(node, f"secret/{secret}", "guest", "pw")
