"""Starts the simulators of HTTP services. Each is returned only after the vendor's SDK has passed through it."""
from support.azure.cloud import TENANT, secret_of, trust


def _sdk_login(cloud):
    return {"authority": cloud.entra.url, "tenant": TENANT, "clientId": "sdk-secret", "secret": secret_of("sdk-secret")}


def start_key_vault(cloud):
    vault = cloud.node.start("key_vault.js", authority=cloud.entra.url, tenant=TENANT)
    old, new = vault.setSecret("sdk", "one"), vault.setSecret("sdk", "two")
    sdk = cloud.node.start("sdk_key_vault.js", url=vault.url, **_sdk_login(cloud))
    assert [sdk.read("sdk"), sdk.read("sdk", old), sdk.read("absent")] == [["two", new], ["one", old], "SecretNotFound"]
    return vault


def key_vault_conf(vault, identity, extra=""):
    return f'azure_key_vault {{ endpoint = "{vault.url}/${{vault}}", {trust()}, {identity}\n{extra} }}\n'
