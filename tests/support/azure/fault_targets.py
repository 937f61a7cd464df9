"""Event Hubs, Azure Monitor and PagerDuty behind one interface, for the fault cases that all of them must pass.

Each case has an action of its own name, a store of that name, and its own credential. A record is a number.
"""
from support.azure.cloud import secret_of, trust
from support.azure.services import events_of, rows_of
from support.nodes.data_path import action

POLICY_VIOLATION, NOT_LEADER = 44, 6    # Kafka's error codes


class Service:
    type = None
    refusal = None        # in the status after a wrong credential

    def __init__(self, cloud, simulator):
        self.cloud, self.simulator = cloud, simulator

    def action(self, name, login=None, extra="", options=""):
        connector = self.connector(login or self.login(name)) + "\n" + extra
        return action(self.type, name, connector, self.parameters(name), options, "payload.n AS n")

    def login(self, name, secret=None):
        """Settings with a valid credential, or with `secret` in its place."""
        block = self.cloud.identity(name)
        return block.replace(secret_of(name), secret) if secret else block

    def set_secret(self, name, secret):
        """From now on only this secret is valid."""
        self.cloud.entra.setApp(name, {"secret": secret})
        self.cloud.entra.expireTokens(name)


class EventHub(Service):
    type, refusal = "azure_event_hub_producer", "AADSTS7000215"

    def connector(self, login):
        return self.simulator.connector(login)

    def parameters(self, name):
        self.simulator.create(name)
        return f'topic = {name}, message.value = "${{n}}"'

    def inject(self, name, fault):
        """Kafka has no 429 or 503; these errors stand for them."""
        errors = {429: POLICY_VIOLATION, 503: NOT_LEADER}
        self.simulator.front.inject({"topic": name, **({"error": errors[fault["status"]]} if "status" in fault else fault)})

    def read(self, name):
        """(identity, number) of each stored record."""
        return [(event["headers"]["record-id"], int(event["payload"])) for event in self.simulator.read(name)]


class Monitor(Service):
    type, refusal = "azure_monitor_logs", "AADSTS7000215"

    def connector(self, login):
        return f'endpoint = "{self.simulator.url}", {trust()}, {login}'

    def parameters(self, name):
        return f"dcr_immutable_id = dcr-1, stream = Custom-{name}"

    def inject(self, name, fault):
        self.simulator.inject({"path": f"/Custom-{name}\\?", **fault})

    def read(self, name):
        return [(row["RecordId"], row["n"]) for row in rows_of(self.simulator, name)]


class PagerDuty(Service):
    type, refusal = "pagerduty", "does not accept the integration_key"

    def __init__(self, cloud, simulator):
        super().__init__(cloud, simulator)
        self.keys = {}

    def login(self, name, secret=None):
        self.set_secret(name, f"s3cr3t-{name}")
        return f'integration_key = "{secret or self.keys[name][-1]}"'

    def set_secret(self, name, secret):
        for old in self.keys.setdefault(name, []):
            self.simulator.setKey(old, False)
        self.keys[name].append(secret)
        self.simulator.setKey(secret)

    def connector(self, login):
        return f'endpoint = "{self.simulator.url}/v2/enqueue", {trust()}, {login}'

    def parameters(self, name):
        return f"component = {name}"

    def inject(self, name, fault):
        self.simulator.inject({"contains": f'"component":"{name}"', **fault})

    def read(self, name):
        return [(event["dedup_key"], event["payload"]["custom_details"]["n"]) for key in self.keys[name] for event in events_of(self.simulator, key)]
