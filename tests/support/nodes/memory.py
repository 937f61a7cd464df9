"""Memory use of a test broker."""


def peak_memory(b, reset=False):
    """Bytes; from now on when it is reset."""
    if reset:
        with open(f"/proc/{b.pid}/clear_refs", "w") as f:
            f.write("5")
    for line in open(f"/proc/{b.pid}/status"):
        if line.startswith("VmHWM:"):
            return int(line.split()[1]) * 1024
    raise AssertionError("no VmHWM")
