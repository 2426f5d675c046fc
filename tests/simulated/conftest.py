from __future__ import annotations

from typing import cast

import pytest

from tests.integration.security.contract_worlds import SECURED_WORLDS
from tests.simulator.contracts.worlds import (
    RunScenario,
    run_in_memory,
    run_on_http2,
    run_plainly,
    run_plainly_as_servers_do,
    run_really,
    run_simulated,
    run_with_records,
)


@pytest.fixture(
    params=[
        run_really,
        run_on_http2,
        run_plainly,
        run_plainly_as_servers_do,
        run_with_records,
        run_simulated,
        run_in_memory,
        *SECURED_WORLDS.values(),
    ],
    ids=["real", "http2", "plain", "plain-uvloop", "records", "simulated", "in-memory", *SECURED_WORLDS],
)
def run(request: pytest.FixtureRequest) -> RunScenario:
    """Runs a scenario of a contract suite in one of the worlds."""
    return cast(RunScenario, request.param)
