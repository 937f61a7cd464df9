"""The rows "devices-recipe-..." of bench.py: the time from a PLC's request for an article to the flag that ends its recipe."""
import csv
import json
import random
import statistics
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from brokers import DurableMainspring, RunFailed
from rows.bench_devices import GATEWAY
from rows.bench_records import PERIOD_MS, STATIONS, make_part, require_station
from table import Line, Options

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests"))

from support.devices.station import ModbusStation, PartStation  # noqa: E402
from support.waiting import eventually  # noqa: E402

BEYOND_PERIOD_MS_MAX = {10: 30, 500: None}    # by the number of values
ARTICLES = (1, 2)


def recipe_conf(plc: PartStation, table: Path) -> str:
    """The tag `serial` has the article. A row has its writes as JSON, which needs no column for each of 500 values."""
    with table.open("w", newline="") as file:
        csv.writer(file).writerows([("article", "writes"), *(
            (article, json.dumps([{"tag": tag, "value": value} for tag, value in plc.recipe(article)])) for article in ARTICLES)])
    settings = f'period = 1s, tags.serial.period = {PERIOD_MS}ms, writers = ["rule:recipe"]' + ", write_function = 16" * isinstance(plc, ModbusStation)
    device: str = plc.device("press", "plant/press", settings)
    return device + f'''
        rule_engine.lookup_tables.recipes {{ file = "{table}", key = article }}
        rule_engine.rules.recipe {{
          sql = """SELECT json_decode(r.writes) AS writes FROM "plant/press/serial" JOIN recipes AS r ON r.article = payload.value"""
          actions = [{{ function = command, device = press, writes = "${{writes}}" }}]
        }}'''


def time_request(plc: PartStation, article: int) -> float:
    """In milliseconds, by the PLC's clock."""
    time.sleep(random.uniform(2, 3) * PERIOD_MS / 1000)    # so that the request falls anywhere in a period
    before, wanted = len(plc.all_writes()), plc.recipe(article)
    requested_s = time.time()
    plc.set(serial=article)
    eventually(lambda: len(plc.all_writes()) >= before + len(wanted), pause=PERIOD_MS / 1000)
    writes = plc.all_writes()[before:]
    if [(write.tag, write.value) for write in writes] != wanted:
        raise RunFailed(f"the PLC got {writes[:3]} ... for article {article}")
    return 1000 * (float(writes[-1].unix_s) - requested_s)


def measure(protocol: str, size: int, options: Options) -> list[Line]:
    table = Path(tempfile.mkdtemp(dir=options.certs)) / "recipes.csv"
    with STATIONS[protocol](recipe_size=size) as plc, DurableMainspring(None, "tcp", GATEWAY + recipe_conf(plc, table)):
        make_part(plc)    # the device is being read now, so each article is a new value
        times_ms = [time_request(plc, ARTICLES[n % 2]) for n in range(options.of(300, 10))]
    beyond_ms, limit_ms = statistics.quantiles(times_ms, n=100, method="inclusive")[98] - PERIOD_MS, BEYOND_PERIOD_MS_MAX[size]
    work = f"{protocol}, polled every {PERIOD_MS} ms: request to the flag of {size} values"
    p99 = f"{work}, p99 beyond the period", f"{beyond_ms:.1f} ms"
    return [Line(f"{work}, median", f"{statistics.median(times_ms):.1f} ms"), Line(*p99, f"{limit_ms} ms", beyond_ms < limit_ms) if limit_ms else Line(*p99)]


def row_recipe(protocol: str, options: Options) -> list[Line]:
    require_station(STATIONS[protocol])
    return [line for size in BEYOND_PERIOD_MS_MAX for line in measure(protocol, size, options)]


RUNS = {"devices-recipe-modbus": partial(row_recipe, "Modbus"),
        "devices-recipe-s7": partial(row_recipe, "S7comm"),
        "devices-recipe-opcua": partial(row_recipe, "OPC UA")}
