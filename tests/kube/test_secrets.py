"""Certificates and passwords from outside the chart, and a release that is rendered and applied, as GitOps tools do."""
import json
import ssl

import pytest
import yaml

from kube import issuers
from kube.load import assert_64_durable_clients_connect
from kube.release import CHART, OPEN_TO_ALL, PATIENCE, SMALL, Release, image_values, run
from support.mqtt.mqtt_raw import Client
from support.servers.authority import Authority
from support.waiting import eventually

PUBLIC_NAME = "mqtt.example.com"


@pytest.fixture
def issuing(tmp_path):
    """An intermediate CA, as companies and public CAs issue from."""
    return Authority(tmp_path, "issuing", Authority(tmp_path, "root"))


def link_names(namespace):
    headless = f"m-headless.{namespace.name}.svc.cluster.local"
    return headless, f"*.{headless}"


def admits(release, server_ca, authority):
    authority.issue("device")
    (authority.folder / "device.chain").write_text((authority.folder / "device.pem").read_text() + authority.chain)
    context = ssl.create_default_context(cafile=server_ca.pem)
    context.check_hostname = False    # it is reached by address
    context.load_cert_chain(authority.folder / "device.chain", authority.folder / "device.key")
    release.await_routed(8883)    # so that only a broker can refuse
    try:
        with Client(8883, host=release.address, tls=context, timeout=60) as c:
            return c.connect("device").code == 0
    except (OSError, AssertionError):
        return False


def test_the_secrets_of_cert_manager(namespace, tmp_path, issuing):
    devices, others = Authority(tmp_path, "devices", issuing), Authority(tmp_path, "others", issuing)
    namespace.put_secret("public", issuers.from_acme(issuing, PUBLIC_NAME), issuers.TLS)
    namespace.put_secret("links", issuers.from_ca_issuer(issuing, *link_names(namespace), knows_root=False), issuers.TLS)
    namespace.put_secret("devices", issuers.ca_from_ca_issuer(devices), issuers.TLS)
    release = Release(namespace, "m", resources=SMALL, backup={"enabled": True},
                      tls={"server": {"existingSecret": "public"}, "link": {"existingSecret": "links"},
                           "deviceCA": {"existingSecret": "devices", "caKey": "tls.crt"}})
    assert [admits(release, issuing.issuer, authority) for authority in (devices, others, issuing)] == [True, False, False]
    release.back_up()

    for files in (issuers.from_self_signed_issuer(tmp_path, *link_names(namespace)), issuers.from_ca_issuer(issuing, *link_names(namespace))):
        namespace.put_secret("links", files, issuers.TLS)
        namespace.kubectl("delete", "pod", "-l", "app.kubernetes.io/name=mainspring", "--force", "--grace-period", 0)
        release.await_ready()
    release.upgrade()


def test_the_secrets_of_the_key_vault_driver_and_a_change_of_the_device_ca(namespace, tmp_path, issuing):
    def trust(*authorities):
        namespace.put_secret("authorities", {"links": issuing.pem.read_text(), "devices": "".join(a.pem.read_text() for a in authorities)})
        namespace.refresh_mounted_secrets()

    old, new = Authority(tmp_path, "old", issuing), Authority(tmp_path, "new")
    namespace.put_secret("public", issuers.from_key_vault(issuing, "*.example.com"), issuers.TLS)
    namespace.put_secret("links", issuers.from_key_vault(issuing, *link_names(namespace)), issuers.TLS)
    namespace.put_secret("m-admin", {"admin-password": "from-Key-Vault-1", "backup-api-key": "backup:" + "k" * 32})
    trust(old)
    release = Release(namespace, "m", resources=SMALL, replicaCount=2, backup={"enabled": True}, generateSecrets=False,
                      admin={"existingSecret": "m-admin"},
                      tls={"server": {"existingSecret": "public"},
                           "link": {"existingSecret": "links", "caSecret": "authorities", "caKey": "links"},
                           "deviceCA": {"existingSecret": "authorities", "caKey": "devices"}})
    release.assert_login_works(issuing.issuer.pem.read_text())
    release.back_up()

    before = release.pod_ids()
    for trusted in ((old,), (old, new), (new,)):
        trust(*trusted)
        eventually(lambda trusted=trusted: all(admits(release, issuing.issuer, a) == (a in trusted) for a in (old, new) * 4), PATIENCE, pause=1)
    release.upgrade()
    assert release.pod_ids() == before


def test_a_generated_certificate_follows_its_names_until_somebody_replaces_it(namespace, issuing):
    release = Release(namespace, "m", resources=SMALL, replicaCount=1, config=OPEN_TO_ALL, service={"ports": ["mqtts"]})
    first = release.secret("server-tls")
    release.upgrade(internalService={"enabled": True})
    second = release.secret("server-tls")
    assert second["ca.crt"] == first["ca.crt"]
    assert f"DNS:m-internal.{namespace.name}.svc," in run("openssl", "x509", "-noout", "-text", stdin=second["tls.crt"].decode())
    release.address = namespace.get("services", "m-internal")["spec"]["clusterIP"]
    release.assert_login_works(first["ca.crt"].decode())
    assert_64_durable_clients_connect(release.address)

    patched, replaced = (issuers.from_ca_issuer(issuing, PUBLIC_NAME) for _ in range(2))
    namespace.kubectl("patch", "secret", "m-server-tls", "--patch-file", "/dev/stdin", stdin=json.dumps({"stringData": patched}))
    release.upgrade(tls={"server": {"extraDnsNames": ["another.example.com"]}})
    assert release.secret("server-tls")["tls.crt"].decode() == patched["tls.crt"]
    namespace.put_secret("m-server-tls", replaced)
    release.upgrade()
    assert {key: value.decode() for key, value in release.secret("server-tls").items()} == replaced
    namespace.refresh_mounted_secrets()
    eventually(lambda: issuers.is_served(release, replaced), PATIENCE, pause=1)


def test_rendering_and_applying_twice_changes_nothing(namespace):
    def render(*options, fails=False, **more):
        return namespace.helm("template", "m", CHART, "--values", "-", *options, stdin=json.dumps({**values, **more}), fails=fails)

    def state():
        return [(o["metadata"]["uid"], o.get("data")) for kind in ("secrets", "pods") for o in namespace.get(kind)["items"]]

    values = {"fullnameOverride": "m", "image": image_values(namespace.image), "resources": SMALL}
    assert "admin.existingSecret, tls.server.existingSecret or issuerRef" in render(generateSecrets=False, fails=True)
    namespace.kubectl("create", "-f", "-", stdin=render("--show-only", "templates/secrets.yaml"))
    values.update(generateSecrets=False, admin={"existingSecret": "m-admin"},
                  tls={"server": {"existingSecret": "m-server-tls"}, "link": {"existingSecret": "m-link-tls"}})
    manifests = render()
    assert manifests == render() and "helm.sh/hook" not in manifests
    try:
        namespace.kubectl("apply", "-f", "-", stdin=manifests)
        namespace.await_statefulset("m")
        before = state()
        namespace.kubectl("apply", "-f", "-", stdin=render())

        manifests = render(autoscaling={"enabled": True})
        assert "can lose the quorum" in namespace.kubectl("apply", "-f", "-", stdin=manifests, fails=True)
        statefulset, = (o for o in yaml.safe_load_all(manifests) if o and o["kind"] == "StatefulSet")
        namespace.kubectl("apply", "set-last-applied", "-f", "-", stdin=json.dumps(statefulset))
        namespace.kubectl("apply", "-f", "-", stdin=manifests)
        namespace.await_statefulset("m")
        assert state() == before
    finally:
        namespace.kubectl("delete", "--wait=false", "-f", "-", stdin=manifests, check=False)
