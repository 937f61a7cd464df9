"""The one way in which tests wait for a condition."""
import time


def eventually(check, seconds=60.0, pause=0.02):
    """Calls check() until its result is true, and returns that result. Raises AssertionError after `seconds`."""
    deadline = time.monotonic() + seconds
    while not (result := check()):
        if time.monotonic() > deadline:
            raise AssertionError(f"the condition did not hold within {seconds:g} s; its last result was {result!r}")
        time.sleep(pause)
    return result
