"""Whole files of the kinds that sites have start unchanged, with the keys that NanoMQ ignores."""
import json

from support.mqtt.mqtt_raw import DISCONNECT, Client
from support.mqtt.ws_raw import WebSocket
from support.nodes.edge import LOOPBACK, Edge, mqtt
from support.servers.http_auth import HttpAuth
from support.servers.mqtt_peers import Upstream
from support.waiting import eventually

# The packaged sections with edited values, and a bridge. Saved on Windows.
GATEWAY = """# Halle 3 – Ofen (°C)
system {
\tnum_taskq_thread = 2
\tparallel = 8
}
mqtt = {
    max_packet_size = 300MB\x20
    max_topic_alias = 16
    max_mqueue_len = 4000000
    retry_interval = 30s
    keepalive_multiplier = 1.5
    session { msq_len = 64 }
    max_awaiting_rel = 10s
}
listeners {
  tcp {bind = "127.0.0.1:0"}
  ws {bind = "127.0.0.1:0"}
}
http_server {
    ip_addr = "127.0.0.1"
    port = 0
    limit_conn = 2
    username = admin
    password = s3cret
    jwt { public.keyfile = "/absent.pub" }
}
auth {
    allow_anonymous = true
    cache = { max_size = 8, ttl = 1m }
}
bridges.mqtt.hall {
\tserver = "mqtt-tcp://127.0.0.1:PORT"
\tproto_ver = 5
\tclientid = "hall-3"
\tclean_start = false
\tforwards = [
\t\t{
\t\t\tlocal_topic = "oven/+"
\t\t\tremote_topic = ""
\t\t}
\t\t{
\t\t\tlocal_topic = "fault"
\t\t\tremote_topic = "oven/fault"   # renamed
\t\t\tqos = 1
\t\t}
\t]
\tsubscription = [{ remote_topic = "hall/3/target", local_topic = "target", qos = 1 }]
\tmax_send_queue_len = 32
}
sqlite { enable = true, disk_cache_size = 1000, max_file_size = 5 }
log {
    to = [file, console]
    level = info
    dir = "."
    file = "hall.log"
    rotation = { size = "1MB", count = 2 }
}""".replace("\n", "\r\n")

# An application's server decides who may connect, and is told about messages.
APPLICATION = """mqtt { allow_anonymous = false, listener { bind = "127.0.0.1:1" } }
websocket { port = 1 }
listeners.tcp.default { bind = "127.0.0.1:0" }
auth {
  allow_anonymous = false
  no_match = deny
  deny_action = disconnect
  http_auth = {
    auth_req {
      url = "URL/login"
      headers { "content-type" = "application/json", connection = "close" }
      params = {username = "%u", password = "%P"}
    }
    acl_req {
      url = "URL/may"
      headers.content-type = "application/json"
      params = {
        topic = "%t",
      }
    }
    timeout = 60s
  }
}
webhook {
  url = "URL/events"
  body.encoding = plain
  events = [
    { event = "on_client_connected" }
    { event = "on_message_publish" }
  ]
}
log { to = ["stdout"], level = "debug" }
"""


def test_a_gateway_with_a_bridge():
    with Upstream() as up, mqtt(up.port, "there", "oven/#") as there, Edge(GATEWAY.replace("PORT", str(up.port))) as b:
        b.await_bridge()
        with mqtt(b.port(), "plc", "target") as plc:
            plc.publish("oven/1", "212", qos=2)
            reading = there.message()    # mosquitto holds it until PUBREL, so a QoS 1 message of the same batch would overtake it
            plc.publish("fault", "door")
            assert [(m.topic, m.qos) for m in (reading, there.message())] == [("oven/1", 2), ("oven/fault", 1)]
            there.publish("hall/3/target", "180", qos=1)
            assert plc.message().payload == b"180"
        assert b.port("ws:default") and b.rest("GET", "/reload")[1]["data"]["msq_len"] == 4000000
        eventually(lambda: (b.folder / "hall.log").read_text())
        assert [key for key in ("mqtt.session", "auth.cache", "sqlite.max_file_size") if key not in b.log_text()] == []


def test_an_application_with_http_authentication_and_a_webhook():
    answers = {"/login": lambda r: (200 if json.loads(r[3]) == {"username": "u", "password": "p"} else 401, None),
               "/may": lambda r: (200 if json.loads(r[3])["topic"] == "mine" else 403, None), "/events": (200, None)}
    with HttpAuth(answers) as server, Edge(APPLICATION.replace("URL", server.url)) as b:
        with Client(b.port()) as stranger:
            assert stranger.connect("stranger").code >= 0x80
        with mqtt(b.port(), "device", "mine", username="u", password="p") as device:
            device.publish("mine", "x")
            assert device.message().payload == b"x"
            device.publish("theirs", "x")
            assert device.expect(DISCONNECT).code == 0x87
        eventually(lambda: {json.loads(r[3])["action"] for r in server.asked if r[:2] == ("POST", "/events")} == {"client_connected", "message_publish"})
        assert "mqtt.allow_anonymous" in b.log_text()


def test_a_websocket_bind_without_a_path_serves_the_root_and_mqtt():
    with Edge(LOOPBACK + 'listeners.ws.bind = "127.0.0.1:0"') as b:
        for path, status in {"/": 101, "/mqtt": 101, "/other": 404, "/mqtt/more": 404}.items():
            with WebSocket(b.port("ws:default"), path=path) as ws:
                assert ws.status == status, path
