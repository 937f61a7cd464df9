"""The brokers of one history: a plant with a PLC, and a cloud that it reaches by a federation link and by a bridge in each direction."""
import json
import shutil
from contextlib import ExitStack

from support.access.table import BEARER, DEVICE, GRANTED_DOWN, GRANTED_UP, GUEST, LOCKED, MOUNTPOINT, TENANT, USERS
from support.nodes.api import Api
from support.nodes.broker import Broker
from support.nodes.ctl import ok, run
from support.nodes.federation_peers import accepting, linking
from support.servers.tokens import AUTHENTICATOR, token

RULED = (*USERS, GUEST)    # a token brings its own rules
ROLES = {name: {"match": {"username": "*"}, "rules": [{"permission": permission, "action": "all", "topic": f"{LOCKED}/#"}]}
         for name, permission in (("lock", "deny"), ("key", "allow"))}    # only their order keeps the area shut
SOURCES = {"file": "{ type = file, path = acl.conf }", "database": "{ type = built_in_database }"}
PLANT = """profile = secure
dashboard.default_password = public
node.workers = 2, durable.shards = 2, streams.enable = true, mq.enable = true
authentication = [{ %(tokens)s }, { mechanism = password_based, backend = built_in_database, bootstrap_file = users.csv }]
authorization.no_match = deny
zones.memory.durable_sessions.enable = false
listeners.tcp.memory { bind = "127.0.0.1:0", zone = memory }
listeners.tcp.slow { bind = "127.0.0.1:0", messages_rate = "1/30s" }
listeners.tcp.guest { bind = "127.0.0.1:0", enable_authn = false }
listeners.tcp.guest_memory { bind = "127.0.0.1:0", enable_authn = false, zone = memory }
listeners.tcp.tenant { bind = "127.0.0.1:0", mountpoint = "%(mountpoint)s" }
listeners.tcp.tenant_memory { bind = "127.0.0.1:0", mountpoint = "%(mountpoint)s", zone = memory }
rewrite = [{ action = all, source_topic = "old/a/#", re = "^old/a/(.*)$", dest_topic = "a/$1" },
           { action = publish, source_topic = "old/%(device)s/#", re = "^old/(.*)$", dest_topic = "$1" }]
devices.%(device)s { driver = modbus, topic = %(device)s, tcp = "127.0.0.1:%(plc)d", period = 1h, tags.speed { address = 0, writable = true } }

# Commands go up to the cloud's MQTT port, and whatever is published there below hq/ comes down, so a routed command returns.
connectors.mqtt.out.server = "127.0.0.1:%(cloud)d"
connectors.mqtt.in.server = "127.0.0.1:%(cloud)d"
actions.mqtt.out { connector = out, parameters { topic = "hq/${topic}", payload = "${payload}", qos = 1, retain = false } }
sources.mqtt.hq { connector = in, parameters { topic = "hq/#", qos = 1 } }
rule_engine.rules.to_hq { sql = "SELECT * FROM \\"%(device)s/cmd\\" WHERE clientid <> 'from_hq'", actions = ["mqtt:out"] }
rule_engine.rules.from_hq {
  sql = "SELECT substr(topic, 3) AS local, payload FROM \\"$bridges/mqtt:hq\\""
  actions = [{ function = republish, args { topic = "${local}", payload = "${payload}", qos = 1, retain = false } }]
}
"""


def filters(areas):
    return [f"{area}/#" for area in areas]


class Site(ExitStack):
    """`source` says where the plant has its access rules; `automatic` is the topic of auto_subscribe, or None."""

    def __init__(self, authority, plc, table, source, automatic):
        super().__init__()
        self.authority, self.plc, self.table, self.source, self.automatic = authority, plc, table, source, automatic
        self.has_roles = False
        self.seconds_ahead = 0    # the plant's clock

    def __enter__(self):
        with ExitStack() as starting:
            grant = f"federation.accept {json.dumps({'up': filters(GRANTED_UP), 'down': filters(GRANTED_DOWN), 'sites': ['basel']})}"
            self.cloud = starting.enter_context(Broker("node.workers = 1, durable.shards = 1\n" + accepting(self.authority, grant)))
            self.plant = Broker(self._settings())
            self._without_writers = self.plant.conf_file.read_text()
            users = "".join(f"{name},pw,{name == 'root'}\n" for name in ("root", *USERS))
            (self.plant.folder / "users.csv").write_text("user_id,password,is_superuser\n" + users)
            self._write_files()
            starting.enter_context(self.plant)
            self.api = Api(self.plant).login()
            self.apply_table()
            self.push(starting.pop_all())
        return self

    def _settings(self):
        self._link = linking(self.authority, "basel", f"127.0.0.1:{self.cloud.port('ssl:sites')}", 'up = [{ topic = "+/+" }], down = [{ topic = "+/+" }]')
        automatic = f'auto_subscribe.topics = [{{ topic = "{self.automatic}", qos = 1 }}]\n' if self.automatic else ""
        return (PLANT % {"tokens": AUTHENTICATOR, "mountpoint": MOUNTPOINT, "device": DEVICE, "plc": self.plc.port, "cloud": self.cloud.port()} + self._link + automatic +
                f"authorization.sources = [{SOURCES[self.source]}]\n")

    def _write_files(self):
        rules = (f'{{allow, {{user, "{user}"}}, {action}, ["{topic}"]}}.\n' for user in RULED for action, topic in self.table.rules_of(user))
        (self.plant.folder / "acl.conf").write_text("".join(rules) + "{deny, all}.\n")
        self.plant.write_conf(self._without_writers + f"devices.{DEVICE}.writers = {json.dumps(sorted(self.table.writers))}\n")

    def apply_table(self, users=RULED):
        self._write_files()
        if self.source == "file" or not users:
            ok(self.plant, "conf", "reload")
        for user in users if self.source == "database" else ():
            rules = [{"permission": "allow", "action": action, "topic": topic} for action, topic in self.table.rules_of(user)]
            assert self.api.put(f"/authorization/sources/built_in_database/rules/users/{user}", {"rules": rules}).status == 204
        assert self.api.get(f"/devices/{DEVICE}").status == 200    # the devices' worker answers after it has the new settings

    def save_role_unchanged(self, way, name):
        if not self.has_roles:
            assert [self.api.post(f"/authorization/roles/{key}", role).status for key, role in ROLES.items()] == [200, 200]
            self.has_roles = True
        if way == "role":
            assert self.api.put(f"/authorization/roles/{name}", ROLES[name]).status == 200
        elif way == "section":    # by a library that sorts keys
            section = json.loads(json.dumps(self.api.get("/configs/authorization").json, sort_keys=True))
            assert self.api.put("/configs/authorization", section).status == 200
        else:
            (self.plant.folder / "role.conf").write_text(f"authorization.roles.{name} {json.dumps(ROLES[name])}")
            ok(self.plant, "conf", way, self.plant.folder / "role.conf")

    def port(self, user, is_in_memory):
        listener = {TENANT: "tenant", GUEST: "guest"}.get(user)
        if is_in_memory:
            return self.plant.port(f"tcp:{listener}_memory" if listener else "tcp:memory")
        return self.plant.port(f"tcp:{listener or 'default'}")

    def password(self, user):
        rules = [{"permission": "allow", "action": action, "topic": topic} for action, topic in self.table.rules_of(user)]
        return {GUEST: None, BEARER: token(sub=BEARER, acl=rules)}.get(user, "pw")

    def advance_clock(self, seconds):
        self.plant.advance_clock(seconds)
        self.seconds_ahead += seconds

    def _replace_store(self, how):
        """Saves the plant's data, and brings them into an empty data directory."""
        saved = self.plant.folder / ("backup" if how == "restore" else "export.tar.gz")
        ok(self.plant, "data", "backup" if how == "restore" else "export", saved)
        self.plant.stop()
        shutil.rmtree(self.plant.data_dir)
        self.plant.data_dir.mkdir()
        if how == "restore":
            run("restore", saved, "--data", self.plant.data_dir).check_returncode()
            shutil.rmtree(saved)
        else:    # an import needs a broker whose link has not started
            self.plant.write_conf(self.plant.conf_file.read_text().replace(self._link, ""))
            ok(self.plant.start(), "data", "import", saved)
            saved.unlink()
            self.plant.stop()
            self._write_files()
        self.plant.start()

    def start_again(self, how):
        """how: restart, restore or import."""
        if how == "restart":
            self.plant.restart()
        else:
            self._replace_store(how)
        self.api = Api(self.plant).login()
