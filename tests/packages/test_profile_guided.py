"""./dev package --pgo packs a broker that was optimised with a profile, has no counters left, and speaks MQTT."""
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def output(*command, **more):
    done = subprocess.run(command, cwd=ROOT, capture_output=True, timeout=3600, **more)
    assert done.returncode == 0, (done.stdout[-2000:] + done.stderr[-2000:]).decode(errors="replace")
    return done.stdout


def test_the_package_is_optimised_and_conforms(tmp_path):
    output(ROOT / "dev", "package", "--pgo")
    output("dpkg-deb", "--extract", *ROOT.glob("build/package/mainspring_*.deb"), tmp_path)
    program = tmp_path / "usr/bin/mainspring"

    publish_path, = ROOT.glob("build/pgo/**/handle_publish.c.o")
    assert b".text.hot" in output("readelf", "--sections", "--wide", publish_path)    # only a profile says what is hot
    build_id = output("readelf", "--notes", ROOT / "build/pgo/mainspring").partition(b"Build ID: ")[2].split()[0]
    assert build_id in output("readelf", "--notes", program)
    assert b"GCOV_PREFIX_STRIP" not in program.read_bytes()    # a variable that only libgcov reads
    output(sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-n", "4", "tests/conformance",
           env={**os.environ, "MAINSPRING_BIN": str(program)})
