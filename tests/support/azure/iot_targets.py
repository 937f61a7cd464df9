"""IoT Hub and Event Grid as targets of the connector contract suite. contract_targets.py adds Target as their base."""
from support.azure import iot
from support.nodes.broker import certificates


class IotHub:
    """Each place is a device, and the hub knows only the device of the place "ok"."""
    type = "azure_iot_hub"

    def start(self):
        return iot.iot_hub(self.targets.cloud)

    def connector(self, name, port, secure):
        return f"{iot.by_policy(self.server, port)}, tier = S3"

    def prepare(self, name):
        self.server.setIdentity(f"{name}-ok", {})
        return f'device_id = "{name}-${{place}}", payload = "${{v}}"'

    def read(self, name):
        return iot.payloads(self.server.messages(f"{name}-ok"))

    def tls_port(self):
        return self.server.port


class EventGrid:
    type = "azure_event_grid"

    def start(self):
        return iot.event_grid(self.targets.cloud)

    def connector(self, name, port, secure):
        certs = certificates()
        return (f'server = "localhost:{port}", username = {iot.X509_NAME}, {iot.trusted()}, '
                f'ssl {{ certfile = "{certs.client_cert}", keyfile = "{certs.client_key}" }}')

    def prepare(self, name):
        return f'topic = "{name}/${{place}}", payload = "${{v}}"'

    def read(self, name):
        return iot.payloads(self.server.messages(f"{name}/ok"))

    def tls_port(self):
        return self.server.port
