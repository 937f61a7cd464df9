"""Actions share threads, and none waits for the target of another."""
import os
import threading

from support.nodes.data_path import DataPath, action, rule
from support.servers.targets import HttpServer
from support.waiting import eventually

COUNT = 60


def actions(name, url):
    """They all get what is published to NAME."""
    names = [f"{name}{i}" for i in range(COUNT)]
    return (f'connectors.http.{name}.url = "{url}"\n' + rule(name, f'SELECT * FROM "{name}"', *(f"http:{n}" for n in names)) +
            "".join(f'actions.http.{n} {{ connector = {name}, parameters.body = "{n} ${{payload}}" }}\n' for n in names))


def threads(b):
    return len(os.listdir(f"/proc/{b.pid}/task"))


def test_actions_have_threads_only_while_they_wait_for_a_target():
    with DataPath() as b:
        without_actions = threads(b)
    absent, arrivals, may_answer = HttpServer(), [], threading.Event()
    with HttpServer() as slow, HttpServer() as healthy:
        slow.answer = lambda request: arrivals.append(request) or may_answer.wait(120) and 200
        with DataPath(actions("slow", slow.url) + actions("absent", absent.url) +
                      action("http", "healthy", f'url = "{healthy.url}"', 'body = "${payload}"')) as b:
            try:
                b.publish("plant", ("slow", "1"), ("absent", "1"))
                eventually(lambda: len(arrivals) == COUNT)
                b.publish("plant", *(("healthy", str(n)) for n in range(20)))
                eventually(lambda: healthy.taken() == [b"%d" % n for n in range(20)])
                assert slow.taken() == []
            finally:
                may_answer.set()
            eventually(lambda: sorted(slow.taken()) == sorted(b"slow%d 1" % i for i in range(COUNT)))
            eventually(lambda: threads(b) < without_actions + COUNT // 2)
            b.publish("plant", ("slow", "2"))
            eventually(lambda: len(slow.taken()) == 2 * COUNT)
