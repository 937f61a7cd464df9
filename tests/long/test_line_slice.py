"""One fault of each kind from ./dev faults line."""
from long import line
from support.opcua.plc import require_driver


def test_no_command_is_written_twice_and_no_acknowledged_part_is_missing() -> None:
    require_driver()
    line.run(faults=len(line.KINDS), seed=1)
