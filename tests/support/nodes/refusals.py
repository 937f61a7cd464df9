"""Checks that a drop or refusal is reported everywhere."""
import json
import re

from support.nodes.api import Api
from support.nodes.ctl import ctl, ok
from support.nodes.login import metrics
from support.waiting import eventually


def assert_listed(b, reason, *subject):
    """It is in `ctl refusals`, whose rows are returned, and in the diagnosis of `subject`, which are options of `ctl diagnose`."""
    def without_figures(text):    # a further drop may change them between the two requests
        return re.sub(r"\d+", "", text)

    rows = eventually(lambda: [row for row in json.loads(ok(b, "refusals", "--json"))["data"] if row["reason"] == reason])
    answer = json.loads(ctl(b, "diagnose", *subject, "--wait", "0", "--json").stdout)
    texts = [without_figures(step["text"]) for stage in answer["stages"] for step in stage["steps"]]
    assert answer["verdict"] != "passes"
    assert any(without_figures(f"{row['event']} {row['details']}") in text for row in rows for text in texts), (rows, texts)
    return rows


def assert_reported(b, counter, reason, *subject):
    """The same, and it is in the counter."""
    assert_listed(b, reason, *subject)
    assert metrics(b)[counter] > 0


def refused_publishers(b, naming=None):
    """The alarm of that name, or None. With `naming`, it waits until the alarm lists that client ID or user name."""
    def look():
        alarm = next((a for a in api.get("/alarms", activated="true").json["data"] if a["name"] == "publishers_refused"), None)
        is_named = alarm and any(naming in (row["clientid"], row["username"]) for row in alarm["details"]["clients"])
        return alarm if is_named or not naming else None

    api = Api(b).login()
    return eventually(look) if naming else look()
