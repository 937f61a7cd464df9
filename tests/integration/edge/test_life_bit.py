"""The life bit of a device. tests/long/line.py has it through failovers."""
from support.devices.station import NUMBERS, ModbusStation
from support.nodes.broker import Broker
from support.nodes.ctl import ok, run
from support.nodes.devices import USERS, command, login
from support.servers.modbus import Relay
from support.waiting import eventually


def await_more(plc, tag, count):
    before = len(plc.writes(tag))
    eventually(lambda: len(plc.writes(tag)) >= before + count)


def test_it_toggles_or_counts_quietly_and_stops_while_a_record_waits():
    with ModbusStation(recipe_size=1) as plc, Relay(plc.port) as relay:
        plc.set(alive=1, p0=4)
        conf = USERS + "log.audit.enable = true\nstreams.enable = true\n" + plc.device(
            "press", "press", "life_bit = alive, life_bit_period = 100ms, writers = [scada], tags.alive.period = 500ms", relay.port) + f"""
            devices.clock {{ driver = modbus, topic = clock, tcp = "127.0.0.1:{plc.port}", life_bit = beat, life_bit_period = 100ms
              tags.beat {{ address = {plc.numbers.index("p0")}, writable = true, min = 3, max = 6 }} }}
            devices.locked {{ driver = modbus, topic = locked, tcp = "127.0.0.1:{plc.port}", life_bit = serial, tags.serial.address = 0 }}"""
        with Broker(conf) as broker:
            assert "life_bit: the tag serial lacks writable = true" in run("check", "-c", broker.conf_file).stdout
            ok(broker, "streams", "create", "parts", "press/records/#")
            scada = login(broker, "scada", "press/alive")
            scada.subscribe("press/cmd_resp", qos=1)
            await_more(plc, "alive", 12)
            await_more(plc, "p0", 1)
            assert (plc.writes("alive")[:6], plc.writes("p0")[:6], plc.writes("serial")) == ([0, 1] * 3, [5, 6, 3, 4, 5, 6], [])

            def mark(value):
                scada.publish("press/cmd", command(str(value), "setpoint", value), 1)
                while (m := scada.message()).topic != "press/cmd_resp":
                    assert b'"gap"' in m.payload or b'"repeat"' in m.payload    # the first reading, a missed period, or a heartbeat
                eventually(lambda: value in plc.writes())
                return len(plc.writes("alive"))

            relay.refuses = lambda request: 4 * (request[1:3] == (6, NUMBERS.index("count_ack")))
            plc.make(1)
            eventually(lambda: "cannot complete the record" in ok(broker, "alarms", "list"), pause=0.5)
            before = mark(1)
            await_more(plc, "p0", 4)
            assert mark(2) == before
            relay.refuses = lambda request: 0
            await_more(plc, "alive", 2)
            assert [file.read_text().count("devices command") for file in broker.folder.rglob("audit.log")] == [2]
