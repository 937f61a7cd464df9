"""A broker with connectors, and what its REST API says about the data path."""
import json

from support.mqtt.mqtt_raw import Client
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.waiting import eventually


def rule(name, sql, *actions):
    return f'rule_engine.rules.{name} {{ sql = """{sql} """, actions = {json.dumps(actions)} }}\n'


def action(kind, name, connector, parameters, options="", select="*"):
    """A connector and an action of one name, and a rule that gives the action what is published to NAME/#."""
    return (f"connectors.{kind}.{name} {{ {connector} }}\n"
            f"actions.{kind}.{name} {{ connector = {name}, resource_opts {{ {options} }}, parameters {{ {parameters} }} }}\n" +
            rule(name, f'SELECT {select} FROM "{name}/#"', f"{kind}:{name}"))


def one_batch(count):
    """resource_opts with which the first `count` records go together."""
    return f"batch_size = {count}, batch_time = 1h"


class DataPath(Broker):
    """Actions are named as TYPE:NAME."""

    def start(self):
        super().start()
        self.api = Api(self).login()
        return self

    def publish(self, client_id, *messages):
        """messages: (topic, payload); a payload that is neither text nor bytes goes as JSON."""
        with Client(self.port(), timeout=60) as c:
            assert c.connect(client_id).code == 0
            for topic, payload in messages:
                assert not c.publish(topic, payload if isinstance(payload, (str, bytes)) else json.dumps(payload), qos=1).code & 0x80

    def metric(self, name, which):
        return self.api.get(f"/actions/{name}/metrics").json["metrics"][which]

    def status(self, name, kind="actions"):
        part = self.api.get(f"/{kind}/{name}").json
        return part["status"], part["status_reason"]

    def await_connected(self, name, kind="actions"):
        eventually(lambda: self.status(name, kind)[0] == "connected")

    def drained(self, name):
        """Waits until the queue is empty, and returns the dead letters."""
        try:
            eventually(lambda: self.metric(name, "queuing") == 0)
        except AssertionError:
            raise AssertionError(f"{name} still has {self.metric(name, 'queuing')} records: {self.status(name)}") from None
        return self.api.get(f"/actions/{name}/failed").json["data"]

    def alarms(self):
        return {a["name"]: a["message"] for a in self.api.get("/alarms", activated="true").json["data"]}
