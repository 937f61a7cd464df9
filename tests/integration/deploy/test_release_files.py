"""The SBOMs, licence notices, update notices and signature of ./dev dist, for small programs that the tests link."""
import hashlib
import io
import json
import subprocess
import sys
import tarfile
import tempfile

import pytest

from support.nodes.broker import ROOT


def run(*command, check=True, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, **options)
    assert done.returncode == 0 or not check, done.stderr
    return done


def write_sbom(artefact, *options, check=True):
    return run(sys.executable, "-B", ROOT / "conf/deploy/sbom/sbom.py", artefact, "--version", "1.2.3", *options, check=check)


def read_sbom(artefact):
    bill = json.loads(artefact.with_name(artefact.name + ".cdx.json").read_text())
    assert bill["metadata"]["component"]["hashes"][0]["content"] == hashlib.sha256(artefact.read_bytes()).hexdigest()
    return {c["name"]: (c["version"], *(p["value"] for p in c["properties"])) for c in bill["components"]}


def link(folder, function, *options):
    run("gcc", "-xc", "-c", "-", "-o", "main.o", input=f"void {function}(void); int main(void) {{ {function}(); }}", cwd=folder)
    run("gcc", "main.o", "-o", "program", "-Wl,--as-needed,-Map=program.map", *options, cwd=folder)
    return folder / "program"


def make_archive(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    run("gcc", "-xc", "-c", "-", "-o", path.with_suffix(".o"), input="void sample(void) {}")
    run("ar", "rcs", path, path.with_suffix(".o"))
    return path


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@pytest.mark.parametrize("inclusion, option", [("static", "-static"), ("dynamic", "-pie")])
def test_only_the_libraries_that_the_linker_used_are_listed_with_their_licences(tmp_path, inclusion, option):
    program = link(tmp_path, "zlibVersion", option, "-lz", "-ljansson")
    write_sbom(program, "--notices", "--programs", program)
    components = read_sbom(program)
    version = run("dpkg-query", "-W", "-f", "${source:Version}", "zlib1g-dev").stdout
    assert components["zlib"] == (version, inclusion)
    assert inclusion in components["glibc"] and "jansson" not in components
    assert components["gcc"] == (run("gcc", "-dumpfullversion").stdout.strip(), "static")
    notices = (tmp_path / "program.notices.txt").read_text()
    assert "Library Exception" in notices
    assert f"==== zlib {version} " in notices and "Mark Adler" in notices and "GNU LESSER GENERAL PUBLIC LICENSE" in notices


def test_an_archive_of_unknown_origin_is_refused(tmp_path):
    program = link(tmp_path, "sample", make_archive(tmp_path / "libstray.a"))
    done = write_sbom(program, "--programs", program, check=False)
    assert done.returncode == 1 and f"no Debian package owns {tmp_path}/libstray.a" in done.stderr
    assert not list(tmp_path.glob("*.json"))


def test_a_cross_build_lists_the_unpacked_package_and_not_the_installed_one(tmp_path):
    package, libraries, archive = tmp_path / "package", tmp_path / "libraries", "usr/lib/other/libz.a"
    make_archive(package / archive)
    write(package / "usr/share/doc/zlib1g-dev/copyright", "The unpacked notice")
    write(package / "DEBIAN/control", "Package: zlib1g-dev\nSource: zlib (9-1)\nVersion: 9-1+b1\nArchitecture: all\n").parent.chmod(0o755)
    (libraries / "work").mkdir(parents=True)
    run("dpkg-deb", "--build", package, libraries / "work/zlib.deb")
    run("dpkg-deb", "-x", libraries / "work/zlib.deb", libraries)
    program = link(tmp_path, "sample", "-static", libraries / archive)
    write_sbom(program, "--notices", "--programs", program)
    assert read_sbom(program)["zlib"] == ("9-1", "static")
    assert "The unpacked notice" in (tmp_path / "program.notices.txt").read_text()


@pytest.mark.parametrize("notice, error", [("open62541 1.4.18, unchanged", ""), ("open62541 1.10.0, unchanged", ""),
                                           ("open62541 1.4.11.1, unchanged", "this build has 1.4.11.1"), (None, "this build has none")])
def test_a_release_takes_no_older_open62541_than_the_last(tmp_path, notice, error):
    if notice:
        write(tmp_path / "notice", f"This program contains {notice}.\n")
    script = """die() { echo "$*" >&2; exit 1; }; LAST_OPEN62541=1.4.18
        source conf/deploy/dev/dist.sh; check_open62541 "$(conf/deploy/open62541/build.sh --version "$1")" """
    done = run("bash", "-euc", script, "dev", tmp_path / "notice", cwd=ROOT, check=False)
    assert done.returncode == bool(error) and error in done.stderr


def tar_of(files):
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return content.getvalue()


def packages(status="install ok installed", **versions):
    return "".join(f"Package: lib{name}\nStatus: {status}\nSource: {name}\nVersion: {version}\n\n" for name, version in versions.items())


def test_an_image_lists_its_final_packages_and_their_pending_updates(tmp_path):
    final = dict(behind="3.9-1", current="1-1", ahead="1:1-1", backported="1-1", local="1-1")
    layers = {"base.tar": tar_of({"var/lib/dpkg/status": packages(current="0-1", removed="1-1").encode()}),
              "apt.tar": tar_of({"var/lib/dpkg/status": (packages(**final) + packages("deinstall ok config-files", removed="1-1")).encode()}),
              "top.tar": tar_of({"etc/motd": b""})}
    image = tmp_path / "image.tar"
    image.write_bytes(tar_of({**layers, "manifest.json": json.dumps([{"Layers": list(layers)}]).encode()}))
    offered = write(tmp_path / "offered", packages(behind="3.10-1", current="1-1", ahead="2-1", backported="1-1") +
                    packages(behind="3.9-2", backported="2-1~bpo12+1"))
    assert write_sbom(image, "--image", "--offered", offered).stdout.splitlines() == [
        "image.tar: behind 3.9-1: Debian offers 3.10-1",
        "image.tar: local 1-1: unknown, because Debian's package list does not have it"]
    assert read_sbom(image) == {name: (version, "installed") for name, version in final.items()}


@pytest.fixture
def keyring(monkeypatch):
    # tmp_path is too long for the agent's sockets, which the agent removes itself while it ends.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        monkeypatch.setenv("GNUPGHOME", home)
        try:
            for name in ("default", "release key"):
                run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", name, "ed25519", "sign")
            yield
        finally:
            run("gpgconf", "--kill", "gpg-agent")


def test_the_named_key_signs_the_checksums_and_an_unknown_key_is_refused(tmp_path, keyring):
    def sign(key):
        script = """need() { :; }; die() { echo "$*" >&2; exit 1; }
            source conf/deploy/dev/dist.sh; DIST=$1; check_signing_key "$2"; write_checksums "$2";"""
        return run("bash", "-euc", script, "dev", tmp_path, key, cwd=ROOT, check=False)

    files = [write(tmp_path / name, name) for name in ("mainspring.tar", "mainspring.tar.cdx.json", "pending-updates.txt")]
    refused = sign("misspelt")
    assert refused.returncode == 1 and 'cannot sign with the key "misspelt"' in refused.stderr
    assert sign("release key").returncode == 0
    assert '"release key"' in run("gpg", "--verify", "SHA256SUMS.asc", "SHA256SUMS", cwd=tmp_path).stderr
    assert len(run("sha256sum", "-c", "SHA256SUMS", cwd=tmp_path).stdout.splitlines()) == len(files)
