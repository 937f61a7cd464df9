"""The guide in which a rule loads the recipe of an article."""
import pytest

from support.nodes.guide import run_guide
from support.servers.modbus import Relay, tcp_server


@pytest.mark.usefixtures("own_network")
def test_a_good_row_is_written_and_a_bad_one_writes_nothing(tmp_path):
    """It runs pymodbus and mbpoll."""
    with tcp_server([0] * 3) as port, Relay(port) as relay:
        run_guide("connect/recipes.md", tmp_path, {"PLC_PORT": str(relay.port)})
    article = (6, 0)    # function and address of the operator's selection
    writes = [(r.function, r.address, r.count) for r in relay.writes() if (r.function, r.address) != article]
    assert writes == [(5, 0, 0), (6, 1, 120), (6, 2, 35), (5, 0, 0xFF00), (6, 1, 125), (6, 2, 36)]
