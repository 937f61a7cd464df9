"""The brokers' settings: the `secure` profile, mutual TLS on every MQTT port and link, and a role for each kind of client."""
import json

from long.factory.certificates import SERVER
from support.devices.line import GATEWAY_TOPIC

MAX_INFLIGHT = 32    # the default
MAX_TABLES_AGE_S = 10
SHARDS = 4
API_KEY = ("factory", "a secret of the factory test")
ONLY_THIS_RELEASE = f"cluster.max_tables_age = {MAX_TABLES_AGE_S}s\n"    # the previous release refuses these keys

LINK_CERTIFICATE = r"(?m)^  ssl \{ enable = true.*\n"    # matches that line of site()

CLOUD_ROLES = {    # the pattern of the certificate's common name: what the role may do
    "meter*": [("publish", "plant/+/${cert_common_name}/#")],
    "scada": [("publish", "plant/+/+/cmd")],
    "historian": [("subscribe", "plant/#")],
    "alarms": [("subscribe", "plant/+/+/alarm")],
    "steady*": [("subscribe", "plant/#")],
    "fickle*": [("subscribe", "plant/#")],
    "probe": [("all", "probe/#")],
    "laptop": [("all", "bulk/#")],
}
# The ledgers allow no gap, so the cloud's queue on a full disk refuses even a message that has other receivers. Gateways have their defaults.
KEEP_ALL = "queues { high.overflow = reject_new, normal.overflow = reject_new }"


def site_roles(site):
    return {f"{site}-plc": [("publish", f"plant/{site}/${{cert_common_name}}/#")],
            f"{site}-gateway": [("publish", f"plant/{site}/${{cert_common_name}}/#")],
            f"{site}-thingspro": [("publish", GATEWAY_TOPIC)],
            "laptop": CLOUD_ROLES["laptop"],
            f"{site}-panel": [("subscribe", f"plant/{site}/#")]}


def role(name, pattern, grants):
    rules = [{"permission": "allow", "action": action, "topic": topic} for action, topic in grants]
    return f'authorization.roles.{name} {{ match {{ cert_common_name = "{pattern}" }}, rules = {json.dumps(rules)} }}\n'


def common(factory, roles):
    reserve = "" if factory.options.has_small_volumes else "durable { disk_reserve = 1MB, disk_reserve_percent = 0 }\n"
    return ("\n" + reserve + "".join(role(pattern.rstrip("*"), pattern, grants) for pattern, grants in roles.items()) + """
authorization { no_match = deny, sources = [] }
mqtt.peer_cert_as_username = cn
log.console.level = info
""")


def tls_files(issuer, file):
    return f'cacertfile = "{issuer.pem}", certfile = "{file}", keyfile = "{file}"'


def node(factory, name, address, mqtt_port, api_port):
    link_usage = f"subjectAltName=IP:{address}\nextendedKeyUsage=serverAuth,clientAuth\n"
    sites = factory.options.site_names
    return common(factory, CLOUD_ROLES) + f"""
profile = secure
durable {{ shards = {SHARDS}, replicas = {factory.options.replicas} }}
cluster.link.ssl_options {{ enable = true, {tls_files(factory.link_ca, factory.link_ca.certify(name, link_usage))} }}
dashboard.listeners.http.bind = "127.0.0.1:{api_port}"
api_key.bootstrap_file = "{factory.api_key_file}"
crl_cache.files = ["{factory.ca.crl_file}"]
listeners.tcp.default.enable = false
listeners.ssl.default {{
  enable = true, bind = "127.0.0.1:{mqtt_port}", enable_authn = false
  ssl_options {{ {tls_files(factory.ca, factory.ca.certify(name, SERVER))}
                verify = verify_peer, fail_if_no_peer_cert = true, enable_crl_check = true }}
}}
""" + (f'federation.accept {{ up = ["plant/${{site}}/#", "lines/${{site}}/#"], down = ["plant/${{site}}/+/cmd"], sites = {json.dumps(sites)}, {KEEP_ALL} }}\n' if sites else "")


def site(factory, name, mqtt_port, line_port):
    """A nanomq.conf."""
    return f"""
listeners.ssl {{
  bind = "127.0.0.1:{mqtt_port}", {tls_files(factory.ca, factory.ca.certify(f"{name}-listener", SERVER))}
  verify_peer = true, fail_if_no_peer_cert = true
}}
federation.links.cloud {{
  server = "127.0.0.1:{line_port}"
  ssl {{ enable = true, verify = verify_peer, {tls_files(factory.ca, factory.ca.certify(name))} }}
  up = [{{ topic = "plant/{name}/+/alarm", priority = high }}, {{ topic = "plant/{name}/#" }}, {{ topic = "lines/{name}/#" }}]
  down = [{{ topic = "plant/{name}/+/cmd" }}]
  heartbeat = 1s, reconnect_min = 100ms, reconnect_max = 2s
}}
mainspring {{ listeners.tcp.default.enable = false {common(factory, site_roles(name))} }}
"""
