"""A namespace, and releases of the chart in it."""
import base64
import json
import subprocess

from support.nodes.broker import ROOT
from support.waiting import eventually

CHART = ROOT / "conf/deploy/helm/mainspring"
PATIENCE = 300


def run(*command, stdin=None, check=True):
    done = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE)
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


class Namespace:
    def __init__(self, context, name, image):
        self.context, self.name, self.image = context, name, image
        self.releases = []

    def kubectl(self, *words, **how):
        return run("kubectl", "--context", self.context, "--namespace", self.name, *words, **how)

    def helm(self, *words, **how):
        return run("helm", "--kube-context", self.context, "--namespace", self.name, *words, **how)

    def get(self, *what):
        return json.loads(self.kubectl("get", *what, "-o", "json"))

    def apply(self, manifest):
        self.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))

    def await_statefulset(self, name):
        """Until exactly the wanted pods exist, all of the newest revision and ready."""
        def is_settled():
            wanted = self.get("statefulset", name)
            pods = [pod for pod in self.get("pods")["items"] if pod["metadata"]["name"].rpartition("-")[0] == name]
            return (wanted["status"].get("observedGeneration") == wanted["metadata"]["generation"] and
                    len(pods) == wanted["spec"]["replicas"] and
                    all(is_ready(pod) and pod["metadata"]["labels"]["controller-revision-hash"] == wanted["status"]["updateRevision"]
                        for pod in pods))
        eventually(is_settled, PATIENCE, pause=1)

    def print_state(self):
        """pytest shows it if the test failed."""
        print(self.kubectl("get", "pods", "-o", "wide", check=False))
        for pod in self.kubectl("get", "pods", "-o", "name", check=False).split():
            print(f"---- {pod}\n{self.kubectl('logs', '--all-containers', '--tail', 40, pod, check=False)}")

    def remove(self):
        for name in self.releases:
            self.helm("uninstall", name, check=False)
        self.kubectl("delete", "statefulsets,pods", "--all", "--force", "--grace-period", 0, check=False)
        self.kubectl("delete", "namespace", self.name, "--wait=false", check=False)


def is_ready(pod):
    return "deletionTimestamp" not in pod["metadata"] and any(
        condition["type"] == "Ready" and condition["status"] == "True" for condition in pod["status"].get("conditions", ()))


class Release:
    def __init__(self, namespace, name, **values):
        repository, _, tag = namespace.image.rpartition(":")
        self.namespace, self.name = namespace, name
        self.values = {"fullnameOverride": name, "image": {"repository": repository, "tag": tag}}
        namespace.releases.append(name)
        self.upgrade(**values)
        self.address = namespace.get("service", name)["spec"]["clusterIP"]

    def upgrade(self, **values):
        self.values.update(values)
        self.namespace.helm("upgrade", "--install", self.name, CHART, "--values", "-", stdin=json.dumps(self.values))
        self.await_ready()

    def await_ready(self):
        self.namespace.await_statefulset(self.name)

    def scale(self, replicas):
        self.namespace.kubectl("scale", "statefulset", self.name, "--replicas", replicas)
        self.await_ready()

    def replace_volume(self, ordinal):
        claim, pod = f"data-{self.name}-{ordinal}", f"{self.name}-{ordinal}"
        self.namespace.kubectl("delete", "pvc", claim, "--wait=false")
        self.namespace.kubectl("delete", "pod", pod)
        self.await_ready()

    def ctl(self, *words, ordinal=0):
        return self.namespace.kubectl("exec", f"{self.name}-{ordinal}", "--", "emqx", "ctl", *words)

    def secret(self, suffix):
        return {key: base64.b64decode(value) for key, value in self.namespace.get("secret", f"{self.name}-{suffix}")["data"].items()}
