"""A cloud with the profile `secure`, its sites, and an HTTP target, for tests of GET /federation/completeness."""
import json
import time
from contextlib import ExitStack

from support.faults.power_cut import preload
from support.nodes.api import Api
from support.nodes.broker import Broker, advance_without_controls, binary, shim
from support.nodes.federation_peers import Site, accepting, client, send_all
from support.nodes.plant_and_cloud import federation_of
from support.servers.authority import Authority
from support.servers.targets import HttpServer
from support.waiting import eventually

PASSWORD = "Complete-until-7"
SECURE = f'profile = secure\ndashboard.default_password = "{PASSWORD}"\n'
ACTION = "http:lake"


def await_backlog_at(standby, site):
    """Waits until the standby has all that the site has acknowledged."""
    moment_ms = time.time() * 1000
    eventually(lambda: any(row["name"] == site and row["complete_until_ms"] > moment_ms for row in federation_of(standby)["sites"]), 60, pause=0.3)


class Clock:
    """The time of day of some brokers."""

    def __init__(self, path, *brokers):
        self.path, self.ahead_ms = path, 0
        path.write_bytes(bytes(8))
        for broker in brokers:
            broker.env.update(LD_PRELOAD=preload(shim("clock_step"), binary()), CLOCK_STEP_FILE=str(path))

    def set(self, ahead_s):
        with open(self.path, "r+b") as file:    # in place, because the brokers have mapped it
            file.write((ahead_s * 10**9).to_bytes(8, "little", signed=True))
        self.ahead_ms = ahead_s * 1000


class Cloud(ExitStack):
    """The sites are connected. `skip()` moves the clocks of all brokers."""

    def __init__(self, folder, conf, sites="a", program=None, root="plant", site_program=None):
        super().__init__()
        self.root, self.site_program = root, site_program
        self.server, self.authority, self.names, self.ahead_s = HttpServer(), Authority(folder, "sites"), sites, 0
        self.broker = Broker(f'{SECURE}{accepting(self.authority)}durable.shards = 2\nconnectors.http.c.url = "{self.server.url}"\n'
                             f"actions.http.lake.connector = c\n{conf}")
        self.broker.program = program

    def __enter__(self):
        with ExitStack() as stack:
            self.server.start()
            stack.callback(self.server.stop)
            self.api = Api(stack.enter_context(self.broker)).login(password=PASSWORD)
            self.sites = {name: Site(self.authority, name, self.broker, f'up = [{{ topic = "{self.root}/{name}/#" }}], heartbeat = 1s', SECURE)
                          for name in self.names}
            for site in self.sites.values():
                site.broker.program = self.site_program
                stack.enter_context(site)
            for site in self.sites.values():
                site.connect()
            self.push(stack.pop_all())
        return self

    def now_ms(self):
        return int((time.time() + self.ahead_s) * 1000)

    def skip(self, seconds, brokers=None):
        self.ahead_s += seconds
        brokers = brokers or [self.broker, *(site.broker for site in self.sites.values())]
        if any(broker.has_test_controls for broker in brokers):
            for broker in brokers:
                broker.advance_clock(seconds)
        else:    # one by one, their clocks would differ for seconds
            advance_without_controls(brokers, seconds)
        if self.broker.running:
            self.api = Api(self.broker).login(password=PASSWORD)

    def restart(self, before="", after="", program=None, stopped_s=0):
        self.broker.stop()
        if stopped_s:
            self.skip(stopped_s)
        self.broker.program = program
        self.broker.write_conf(self.broker.conf_file.read_text().replace(before, after))
        self.api = Api(self.broker.start()).login(password=PASSWORD)
        for site in self.sites.values():
            site.gate.target = self.broker.port("ssl:sites")

    def publish(self, site, *payloads, topic="t"):
        """At a site, or with another name in the cloud."""
        with client(self.sites[site].broker if site in self.sites else self.broker, "") as device:
            assert max(send_all(device, ((f"{self.root}/{site}/{topic}", json.dumps(payload)) for payload in payloads))) < 0x80

    def records(self):
        return [json.loads(request[3]) for request in list(self.server.requests) if request[4] == 200]

    def rows(self):
        return {row["site"]: row for row in self.api.get("/federation/completeness").json}

    def entry(self, site="a"):
        return next((action for action in self.rows().get(site, {}).get("actions", ()) if action["id"] == ACTION), {})

    def await_arrival(self, site="a"):
        moment_ms = self.now_ms()
        eventually(lambda: self.rows().get(site, {}).get("complete_until_ms", 0) > moment_ms, pause=0.3)

    def settle(self, site="a"):
        """The action's entry, once it is complete until now."""
        moment_ms = self.now_ms()
        return eventually(lambda: (entry := self.entry(site)).get("complete_until_ms", 0) > moment_ms and entry, 60, pause=0.3)
