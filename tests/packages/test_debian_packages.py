"""The .deb files are installed, upgraded and removed in a fresh Debian, with mosquitto's clients against the broker."""
import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# Runs a script in the root, in PID and mount namespaces that end with it. $1 is "--net" for a network of its own.
ENTER = """
exec unshare $1 --pid --mount --fork --kill-child sh -ec '
    mount -t proc proc "$0/proc"; mount --rbind /dev "$0/dev"
    exec chroot "$0" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive bash -ec "$1"' "$2" "$3"
"""
WITH_BROKER = """
ip link set lo up
chown -R nobody /var/lib/mainspring
setpriv --reuid nobody --regid nogroup --clear-groups $(sed -n 's/^ExecStart=//p' /lib/systemd/system/mainspring.service) >&2 &
timeout 60 sh -c 'until mosquitto_pub -h 127.0.0.1 -t up -n 2>/dev/null; do sleep 0.1; done'
%s
kill $!; wait $!
"""


def test_install_upgrade_and_removal(tmp_path):
    assert os.geteuid() == 0, "a fresh root needs root"
    root = tmp_path / "root"

    def inside(script, network=""):
        done = subprocess.run(["sh", "-c", ENTER, "sh", network, root, script], capture_output=True, text=True, timeout=900)
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
        return done.stdout

    subprocess.run([ROOT / "conf/deploy/debian/make-root", root], check=True, timeout=900)
    for revision in "12":
        subprocess.run([ROOT / "conf/deploy/debian/build-packages", ROOT / "build/release", root / revision, revision], check=True)
    try:
        inside("apt-get -qq update && apt-get -qq install -y --no-install-recommends /1/*.deb mosquitto-clients iproute2")
        assert (root / "etc/systemd/system/multi-user.target.wants/mainspring.service").is_symlink()
        with open(root / "etc/mainspring/mainspring.conf", "a") as settings:
            settings.write('listeners.tcp.default.bind = "127.0.0.1:1883"\n')
        (root / "var/lib/mainspring").mkdir()
        inside(WITH_BROKER % "mosquitto_sub -h 127.0.0.1 -i reader -c -q 1 -t plant/oven -E; mosquitto_pub -h 127.0.0.1 -t plant/oven -q 1 -m kept", "--net")

        inside("apt-get -qq install -y /2/*.deb")
        assert inside("dpkg-query -W -f '${Version}' mainspring").endswith("-2")
        assert inside(WITH_BROKER % "mosquitto_sub -h 127.0.0.1 -i reader -c -q 1 -t other -C 1 -W 30", "--net") == "kept\n"
        assert "conn" in inside("mainspring-bench --help 2>&1 || true")
        assert "renata/basel/" in inside("mainspring-plantsim print --seconds 1 --only process")
        for tool, option in (("bench", "--qos"), ("modbus", "[--check]"), ("plantsim", "--flood")):
            assert option in inside(f"zcat $(dpkg -L mainspring-tools | grep man1/mainspring-{tool})").replace("\\-", "-")

        inside("apt-get -qq purge -y mainspring mainspring-tools mainspring-dbgsym")
        assert not os.path.lexists(root / "etc/systemd/system/multi-user.target.wants/mainspring.service")
        assert not list(root.glob("usr/bin/mainspring*")) and not (root / "etc/mainspring").exists()
        assert (root / "var/lib/mainspring/store").is_dir()
    finally:
        shutil.rmtree(root)
