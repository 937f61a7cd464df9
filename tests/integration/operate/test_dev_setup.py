"""What ./dev installs and downloads, and what it leaves on the machine. A script stands in for apt, and a folder for the root."""
import hashlib
import os
import signal
import subprocess
import sys

import pytest

from support.nodes.broker import ROOT

APT = """#!/bin/sh
cd "$DPKG_ROOT"
usr/sbin/policy-rc.d mosquitto start || echo "denied $?" >&2
touch lib/systemd/system/mosquitto.service etc/init.d/slapd
ln -s /lib/systemd/system/mosquitto.service etc/systemd/system/multi-user.target.wants/
ln -s ../init.d/slapd etc/rc2.d/S01slapd
echo unpacked >&2
exec $THEN
"""
DPKG = """#!/bin/sh -e
echo configuring >&2
touch "$DPKG_ROOT/configured"
"""


@pytest.fixture
def machine(tmp_path):
    for folder in ("bin", "usr/sbin", "lib/systemd/system", "etc/systemd/system/multi-user.target.wants", "etc/init.d", "etc/rc2.d"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "etc/systemd/system/multi-user.target.wants/postgresql.service").symlink_to("/lib/systemd/system/postgresql.service")
    (tmp_path / "etc/rc2.d/S01cron").symlink_to("../init.d/cron")
    for name, text in (("apt-get", APT), ("dpkg", DPKG)):
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)
    return tmp_path


def accept_interruptions():
    """A suite that runs in the background or under nohup ignores these signals, and its children inherit that."""
    for number in (signal.SIGINT, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)


def install(machine, then, interruption=None, has_reader=True):
    environment = {"PATH": f"{machine}/bin:/usr/bin:/bin", "DPKG_ROOT": machine, "THEN": then}
    with subprocess.Popen([ROOT / "conf/deploy/dev/install-packages.sh", "mosquitto"], env=environment, stderr=subprocess.PIPE, text=True,
                          start_new_session=True, preexec_fn=accept_interruptions) as script:
        assert [script.stderr.readline() for _ in range(2)] == ["denied 101\n", "unpacked\n"]
        if not has_reader:
            script.stderr.close()
        if interruption:
            os.killpg(script.pid, interruption)
        return script.wait(90)


@pytest.mark.parametrize("then, interruption, status", [("true", None, 0), ("false", None, 1), ("sleep 60", signal.SIGINT, 130),
                                                        ("sleep 60", signal.SIGHUP, 130)])
def test_an_installation_leaves_no_policy_and_only_the_old_services_enabled(machine, then, interruption, status):
    assert install(machine, then, interruption) == status
    assert not (machine / "usr/sbin/policy-rc.d").exists()
    assert sorted(path.name for path in machine.glob("etc/**/*") if path.is_symlink()) == ["K01slapd", "S01cron", "postgresql.service"]


@pytest.mark.parametrize("interruption", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_an_interruption_that_also_ends_the_reader_of_the_output_leaves_nothing_either(machine, interruption):
    """As with `./dev test 2>&1 | tee log`."""
    assert install(machine, "sleep 60", interruption, has_reader=False) == 130
    assert (machine / "configured").exists() and not (machine / "usr/sbin/policy-rc.d").exists()
    assert sorted(path.name for path in machine.glob("etc/**/*") if path.is_symlink()) == ["K01slapd", "S01cron", "postgresql.service"]


def test_a_failed_clean_up_is_reported(machine):
    (machine / "bin/dpkg").write_text("#!/bin/sh\nexit 1\n")
    result = subprocess.run([ROOT / "conf/deploy/dev/install-packages.sh", "mosquitto"], capture_output=True, text=True, timeout=90,
                            env={"PATH": f"{machine}/bin:/usr/bin:/bin", "DPKG_ROOT": machine, "THEN": "false"})
    assert result.returncode == 1 and "packages may be unconfigured" in result.stderr
    assert not (machine / "usr/sbin/policy-rc.d").exists()


def test_the_policy_of_a_killed_installation_lets_services_start(machine):
    install(machine, "sleep 60", signal.SIGKILL)
    assert subprocess.run([machine / "usr/sbin/policy-rc.d", "ssh", "start"], timeout=30).returncode == 0


def test_the_machine_s_own_policy_stays(machine):
    policy = machine / "usr/sbin/policy-rc.d"
    policy.write_text("#!/bin/sh\nexit 101\n")
    policy.chmod(0o755)
    assert install(machine, "true") == 0 and policy.read_text() == "#!/bin/sh\nexit 101\n"


@pytest.mark.parametrize("version, release", [("12.11", "bookworm"), ("13.1", "trixie")])
def test_the_base_of_the_image_has_the_release_that_built_the_packages(machine, version, release):
    (machine / "etc/debian_version").write_text(version + "\n")
    (machine / "bin/apt-get").write_text(f'#!/bin/sh\ncase $* in *"Codename: {release}"*) echo copy:/mirror ;; esac\n')
    (machine / "bin/debootstrap").write_text('#!/bin/sh\nmkdir -p "$3/etc/apt"\necho "deb $4 $2 main" >"$3/etc/apt/sources.list"\n')
    (machine / "bin/debootstrap").chmod(0o755)
    subprocess.run([ROOT / "conf/deploy/debian/make-root", machine / "base"], check=True, timeout=90,
                   env={"PATH": f"{machine}/bin:/usr/bin:/bin", "DPKG_ROOT": machine})
    assert (machine / "base/etc/apt/sources.list").read_text() == f"deb copy:/mirror {release} main\ndeb copy:/mirror {release}-security main\n"


def test_a_failed_base_of_the_image_says_why(machine):
    (machine / "etc/debian_version").write_text("12.11\n")
    (machine / "bin/apt-get").write_text("#!/bin/sh\necho copy:/mirror\n")
    (machine / "bin/debootstrap").write_text("#!/bin/sh\necho I: Retrieving\necho E: No space\nexit 1\n")
    (machine / "bin/debootstrap").chmod(0o755)
    result = subprocess.run([ROOT / "conf/deploy/debian/make-root", machine / "base"], capture_output=True, text=True, timeout=90,
                            env={"PATH": f"{machine}/bin:/usr/bin:/bin", "DPKG_ROOT": machine})
    assert (result.returncode, result.stderr) == (1, "E: No space\n")


CURRENT_TOOLS = {"gcc": "16.2.0", "cmake": "cmake version 4.10.1", "node": "v26.0.0"}


@pytest.mark.parametrize("command, changed, faults", [
    ("run", {"gcc": "12.2.0", "cmake": "cmake version 3.25.1"}, ["GCC 16 or later (found on PATH: 12.2.0)", "CMake 4.4 or later (found on PATH: 3.25.1)"]),
    ("package", {"cmake": "cmake version 4.3.9"}, ["CMake 4.4 or later (found on PATH: 4.3.9)"]),
    ("test", {"gcc": None, "node": "v18.19.0"}, ["GCC 16 or later (found on PATH: none)", "Node.js 26 or later (found on PATH: 18.19.0)"]),
    ("test --user nobody --part 1/3", {"node": None}, ["Node.js 26 or later (found on PATH: none)"]),
    ("demo", {"node": None}, ["Node.js 26 or later (found on PATH: none)"]),
    ("demo", {}, []), ("run", {"node": None}, []), ("test quick", {"node": None}, []), ("test tests/conformance -k will", {"node": None}, []),
    ("fmt", dict.fromkeys(CURRENT_TOOLS), []),
])
def test_a_missing_or_old_tool_stops_dev_before_it_installs_anything(tmp_path, command, changed, faults):
    """The first look at the installed packages, or at the user, ends the run."""
    scripts = {tool: f"echo {version}" if version else "exit 127" for tool, version in (CURRENT_TOOLS | changed).items()}
    scripts |= dict.fromkeys(("dpkg-query", "id"), "echo went on >&2; kill -KILL 0")
    for name, script in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    done = subprocess.run([ROOT / "dev", *command.split()], env={"PATH": f"{tmp_path}:/usr/bin:/bin", "HOME": tmp_path},
                          capture_output=True, text=True, timeout=60, start_new_session=True)
    if faults:
        assert done.returncode == 1 and "install-tools.sh" in done.stderr
        assert [line.strip() for line in done.stderr.splitlines() if "or later" in line] == faults
    else:
        assert done.stderr == "went on\n"


def installed_for(*paths):
    script = """PYTHON=/usr/bin/python3; source conf/deploy/dev/packages.sh
        for f in need need_disk need_tools npm_install snap7_install conda_install; do eval "$f() { echo \\"\\$@\\"; }"; done
        need_for_paths "$@" """
    return set(subprocess.check_output(["bash", "-ec", script, "dev", *paths], cwd=ROOT, text=True, timeout=120).split())


def test_a_path_installs_only_the_servers_that_it_uses():
    large = {"chromium", "postgresql", "mariadb-server", "rabbitmq-server", "tshark", "clang-22", "node", "tests/support/azure", "tests/support/opcua"}
    assert installed_for("tests/conformance", "tests/integration/durable/test_store_salvage.py") & large == set()
    assert "postgresql" in installed_for("tests/integration/operate/test_guides.py::test_postgresql_and_http_guide")
    assert "tests/support/opcua" in installed_for("tests/integration/edge/test_opcua.py")
    assert {"chromium", "node", "tests/support/js"} <= installed_for("tests/integration/operate/test_dashboard_forms.py")


def test_the_quick_tests_import_no_library_that_only_the_whole_suite_installs():
    absent = "bson cryptography google grpc jsonschema markdown mkdocs openpyxl pika pymodbus pymongo serial yaml".split()
    tests = subprocess.check_output(["bash", "-ec", 'source conf/deploy/dev/stages.sh; echo "${QUICK_TESTS[@]}"'], cwd=ROOT, text=True, timeout=60)
    script = f"import sys, pytest; sys.modules.update(dict.fromkeys({absent})); sys.exit(pytest.main())"
    done = subprocess.run([sys.executable, "-c", script, "-qq", "--collect-only", "--assert=plain", "-p", "no:cacheprovider", *tests.split()],
                          cwd=ROOT, env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("variable, value", [("MAINSPRING_DEBIAN_MIRROR", "copy:{}"), ("MAINSPRING_DOWNLOADS", "{}/pool/main"),
                                             ("MAINSPRING_DOWNLOADS", "{}/pool/main/raft.deb")])
def test_a_named_mirror_or_file_is_used_only_with_the_pinned_checksum(tmp_path, variable, value):
    def download():
        environment = {**os.environ, "MAINSPRING_DEBIAN_MIRROR": f"copy:{tmp_path}/empty", variable: value.format(tmp_path)}
        return subprocess.run([ROOT / "conf/deploy/debian-download.sh", "main/raft.deb", hashlib.sha256(b"right").hexdigest(), tmp_path / "got"],
                              env=environment, capture_output=True, text=True, timeout=60)

    (tmp_path / "pool/main").mkdir(parents=True)
    (tmp_path / "pool/main/raft.deb").write_text("right")
    assert download().returncode == 0 and (tmp_path / "got").read_text() == "right"
    (tmp_path / "pool/main/raft.deb").write_text("wrong")
    refused = download()
    assert refused.returncode == 3 and "Hash Sum mismatch" in refused.stderr and not (tmp_path / "got").exists()
