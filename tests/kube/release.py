"""A namespace, and releases of the chart in it."""
import base64
import json
import socket
import ssl
import subprocess
import time
import urllib.request

from support.nodes.broker import ROOT
from support.waiting import eventually

CHART = ROOT / "conf/deploy/helm/mainspring"
PATIENCE = 300
SMALL = {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}}
API_GROUPS = {"statefulsets": "apis/apps/v1", "jobs": "apis/batch/v1", "horizontalpodautoscalers": "apis/autoscaling/v2"}
OPEN_TO_ALL = {"listeners.tcp.default.enable_authn": False, "authorization": {"no_match": "allow", "sources": []}}


def run(*command, stdin=None, check=True, fails=False):
    """fails: the command must fail, and all its output is returned."""
    done = subprocess.run(list(map(str, command)), input=stdin, capture_output=True, text=True, timeout=2 * PATIENCE)
    if fails:
        assert done.returncode != 0, f"{command} succeeded: {done.stdout}"
        return done.stdout + done.stderr
    assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


class Namespace:
    def __init__(self, context, api, name, image):
        self.context, self.api, self.name, self.image = context, api, name, image
        self.releases = []

    def kubectl(self, *words, **how):
        return run("kubectl", "--context", self.context, "--namespace", self.name, *words, **how)

    def helm(self, *words, **how):
        return run("helm", "--kube-context", self.context, "--namespace", self.name, *words, **how)

    def get(self, resource, name=""):
        """One object, or a list with "items". The resource has its plural name."""
        return self.api.read(f"/{API_GROUPS.get(resource, 'api/v1')}/namespaces/{self.name}/{resource}/{name}".rstrip("/"))

    def nodes(self):
        return self.api.read("/api/v1/nodes")["items"]

    def apply(self, manifest):
        self.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))

    def put_secret(self, name, files, kind="Opaque"):
        """Creates it, or replaces all its keys and metadata, as `kubectl replace` does."""
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": kind, "stringData": files}
        exists = self.kubectl("get", "secret", name, "--ignore-not-found")
        self.kubectl("replace" if exists else "create", "-f", "-", stdin=json.dumps(secret))

    def refresh_mounted_secrets(self):
        """The kubelet updates the files of a pod when the pod changes, and otherwise only about once a minute."""
        self.kubectl("annotate", "pods", "--all", "--overwrite", f"refreshed={time.time_ns()}")

    def await_job(self, name):
        """Returns its log."""
        def outcome():
            conditions = self.get("jobs", name)["status"].get("conditions", ())
            return {c["type"] for c in conditions if c["status"] == "True"} & {"Complete", "Failed"}

        ended = eventually(outcome, PATIENCE, pause=1)
        log = self.kubectl("logs", f"job/{name}")
        assert ended == {"Complete"}, log
        return log

    def pods_of(self, name):
        return [pod for pod in self.get("pods")["items"] if pod["metadata"]["name"].rpartition("-")[0] == name and
                "statefulset.kubernetes.io/pod-name" in pod["metadata"]["labels"]]

    def await_statefulset(self, name):
        """Until exactly the wanted pods exist, all of the newest revision and ready."""
        def is_settled():
            wanted = self.get("statefulsets", name)
            pods = self.pods_of(name)
            return (wanted["status"].get("observedGeneration") == wanted["metadata"]["generation"] and
                    len(pods) == wanted["spec"]["replicas"] and
                    all(is_ready(pod) and pod["metadata"]["labels"]["controller-revision-hash"] == wanted["status"]["updateRevision"]
                        for pod in pods))
        eventually(is_settled, PATIENCE, pause=0.5)

    def print_state(self):
        """pytest shows it if the test failed."""
        print(self.kubectl("get", "pods", "-o", "wide", check=False))
        for pod in self.kubectl("get", "pods", "-o", "name", check=False).split():
            print(f"---- {pod}\n{self.kubectl('logs', '--all-containers', '--ignore-errors', '--tail', 40, pod, check=False)}")

    def remove(self):
        for name in self.releases:
            self.helm("uninstall", name, check=False)
        self.kubectl("delete", "statefulsets,jobs,pods", "--all", "--force", "--grace-period", 0, check=False)
        self.kubectl("delete", "namespace", self.name, "--wait=false", check=False)


def is_ready(pod):
    return "deletionTimestamp" not in pod["metadata"] and any(
        condition["type"] == "Ready" and condition["status"] == "True" for condition in pod["status"].get("conditions", ()))


def chart_of(commit, folder):
    """Unpacks the chart of an earlier commit into the folder."""
    archive = subprocess.run(["git", "-C", ROOT, "archive", commit, "conf/deploy"], capture_output=True, check=True, timeout=60)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True, timeout=60)
    return folder / CHART.relative_to(ROOT)


def image_values(image):
    repository, _, tag = image.rpartition(":")
    return {"repository": repository, "tag": tag}


class Release:
    def __init__(self, namespace, name, chart=CHART, **values):
        self.namespace, self.name, self.chart = namespace, name, chart
        self.values = {"fullnameOverride": name, "image": image_values(namespace.image)}
        self.backups = 0
        namespace.releases.append(name)
        self.upgrade(**values)

    def helm_upgrade(self, *options, fails=False, **values):
        """The values count for this command only."""
        return self.namespace.helm("upgrade", "--install", self.name, self.chart, "--values", "-", *options,
                                   stdin=json.dumps({**self.values, **values}), fails=fails)

    def upgrade(self, **values):
        """A plain `helm upgrade --wait`."""
        self.values.update(values)
        self.helm_upgrade("--wait", f"--timeout={PATIENCE}s")
        self.await_ready()
        service = self.namespace.get("services", self.name)["spec"]
        self.address = service["clusterIP"]
        self.await_routed(*(port["port"] for port in service["ports"]))

    def revision(self):
        return json.loads(self.namespace.helm("history", self.name, "-o", "json"))[-1]["revision"]

    def roll_back(self, revision):
        self.namespace.helm("rollback", self.name, revision, "--wait", f"--timeout={PATIENCE}s")
        self.values = json.loads(self.namespace.helm("get", "values", self.name, "-o", "json"))
        self.await_ready()

    def uninstall(self):
        self.namespace.helm("uninstall", self.name)
        eventually(lambda: not self.pods(), PATIENCE, pause=1)

    def await_ready(self):
        self.namespace.await_statefulset(self.name)

    def pods(self):
        return self.namespace.pods_of(self.name)

    def pod_ids(self):
        """{name: what changes if the pod is replaced or its broker restarts}"""
        return {pod["metadata"]["name"]: (pod["metadata"]["uid"], [c["restartCount"] for c in pod["status"].get("containerStatuses", ())])
                for pod in self.pods() if "deletionTimestamp" not in pod["metadata"]}

    def replicas(self):
        return self.namespace.get("statefulsets", self.name)["spec"]["replicas"]

    def scale(self, replicas):
        self.namespace.kubectl("scale", "statefulset", self.name, "--replicas", replicas)
        self.await_ready()

    def replace_volume(self, ordinal):
        claim, pod = f"data-{self.name}-{ordinal}", f"{self.name}-{ordinal}"
        self.namespace.kubectl("delete", "pvc", claim, "--wait=false")
        self.namespace.kubectl("delete", "pod", pod)
        self.await_ready()

    def back_up(self):
        self.backups += 1
        job = f"{self.name}-backup-now-{self.backups}"
        self.namespace.kubectl("create", "job", job, "--from", f"cronjob/{self.name}-backup")
        self.namespace.await_job(job)
        self.namespace.kubectl("delete", "job", job)

    def ctl(self, *words, ordinal=0):
        return self.namespace.kubectl("exec", f"{self.name}-{ordinal}", "--", "emqx", "ctl", *words)

    def clients_of_pods(self):
        return [row["clients"] for row in json.loads(self.ctl("cluster", "nodes", "--json"))["data"] if row["running"]]

    def secret(self, suffix):
        return {key: base64.b64decode(value) for key, value in self.namespace.get("secrets", f"{self.name}-{suffix}")["data"].items()}

    def await_routed(self, *ports):
        """Until one of the ports answers. kube-proxy learns of a new pod after Helm does."""
        def is_routed(port):
            with socket.socket() as probe:
                probe.settimeout(5)
                return probe.connect_ex((self.address, port)) == 0

        eventually(lambda: any(map(is_routed, ports)), pause=1)

    def assert_login_works(self, ca):
        """Through the Service, on a new connection for each request, so that all pods are asked."""
        context = ssl.create_default_context(cadata=ca)
        context.check_hostname = False    # it is reached by address
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))

        def request(path, body=None, **headers):
            return opener.open(urllib.request.Request(f"https://{self.address}:18084/api/v5{path}", body and json.dumps(body).encode(),
                                                      {"Content-Type": "application/json", **headers}), timeout=60)

        self.await_routed(18084)
        token = json.load(request("/login", {"username": "admin", "password": self.secret("admin")["admin-password"].decode()}))["token"]
        answered = set()
        eventually(lambda: answered.add(request("/nodes", Authorization=f"Bearer {token}").headers["X-Node"]) or
                   len(answered) == self.replicas(), PATIENCE)


def restore_values(claim):
    """The values of the first step of a restore, as in docs/deploy/kubernetes.md."""
    return {"service": {"ports": ["dashboard"]}, "export": {"restoreClaim": claim, "stagingSize": "1Gi"}}


def finish_restore(release):
    """The other steps. The release has been installed with restore_values()."""
    kubectl, holder = release.namespace.kubectl, f"{release.name}-restore"
    newest = max(kubectl("exec", holder, "--", "ls", "/backup").split())
    kubectl("exec", holder, "--", "/tmp/upload", f"/backup/{newest}")
    release.ctl("data", "import", f"/opt/emqx/data/backup/{newest}")
    release.ctl("admins", "passwd", "admin", release.secret("admin")["admin-password"].decode())
    for key in restore_values(""):
        del release.values[key]
    release.upgrade()
