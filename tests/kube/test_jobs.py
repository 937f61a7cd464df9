"""The chart's Jobs: a load test, and a backup of a cluster under load."""
from kube.load import RuleTarget, ServiceClients, assert_64_durable_clients_connect
from kube.release import PATIENCE, Release
from support.waiting import eventually

SCENARIO = """
scenario = p2p
pubs = 4
subs = 4
limit = 40
interval_of_msg = 100
ssl = true
cafile = /server/ca.crt
"""


def await_job(namespace, name):
    """Returns its log."""
    def outcome():
        conditions = namespace.get("job", name)["status"].get("conditions", ())
        return {c["type"] for c in conditions if c["status"] == "True"} & {"Complete", "Failed"}

    ended = eventually(outcome, PATIENCE, pause=1)
    log = namespace.kubectl("logs", f"job/{name}")
    assert ended == {"Complete"}, log
    return log


def test_the_load_tool_runs_as_a_job(namespace):
    release = Release(namespace, "m", replicaCount=1,
                      config={"listeners.ssl.default.enable_authn": False, "authorization": {"no_match": "allow", "sources": []}})
    release.upgrade(loadTest={"enabled": True, "scenario": SCENARIO, "resources": {"requests": {"cpu": "50m"}}})
    assert "40 sent, 40 acknowledged, 40 received" in await_job(namespace, "m-load-2")


def test_a_new_release_delivers_the_action_records_of_a_backup(namespace, tmp_path):
    def back_up(job):
        namespace.kubectl("create", "job", job, "--from", "cronjob/old-backup")
        await_job(namespace, job)

    target = RuleTarget(namespace)
    values = {"profile": "legacy", "config": target.config, "resources": {"requests": {"cpu": "50m"}}}
    try:
        old = Release(namespace, "old", backup={"enabled": True, "keep": 1}, **values)
        with ServiceClients(tmp_path, old.address) as clients:
            clients.subscribe(None)
            clients.during(back_up, "under-load")
            clients.assert_nothing_lost()
        back_up("last")
        namespace.helm("uninstall", "old")
        eventually(lambda: "pod/old-" not in namespace.kubectl("get", "pods", "-o", "name"), PATIENCE, pause=1)

        new = Release(namespace, "new", **values,
                      extraVolumes=[{"name": "backup", "persistentVolumeClaim": {"claimName": "old-backup", "readOnly": True}}],
                      extraVolumeMounts=[{"name": "backup", "mountPath": "/backup", "readOnly": True}])
        kept, = namespace.kubectl("exec", "new-0", "--", "ls", "/backup").split()
        new.ctl("data", "import", f"/backup/{kept}")
        target.assert_all_arrive(clients)
        assert_64_durable_clients_connect(new.address)
    finally:
        target.close()
