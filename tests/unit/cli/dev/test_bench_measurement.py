"""How long a benchmark runs, and what it has measured when it is interrupted."""

from __future__ import annotations

import pytest

from streamctl.cluster import Cluster
from streamctl.commands.bench import runs
from streamctl.commands.bench.figures import Setup
from streamctl.commands.bench.measurement import Measurement
from streamkeep import Admin
from tests.simulator.simulation import Simulation, run_simulation
from tests.simulator.whole_cluster import WholeCluster


def test_what_was_measured_until_an_interruption_is_kept_with_the_time_that_it_took() -> None:
    async def story(simulation: Simulation) -> None:
        clock = simulation.machine("here").clock
        measurement = Measurement(clock)
        measurement.setup = Setup("t", 1, 1, 1, "fsync")
        assert not measurement.has_begun
        with pytest.raises(KeyboardInterrupt), measurement.timed("read"):
            measurement.progress.records, measurement.progress.size_bytes = 10, 2**20
            measurement.times_ms["read"].append(1.5)
            await clock.sleep(2)
            raise KeyboardInterrupt
        await clock.sleep(5)
        measured = measurement.measured()
        assert measurement.has_begun and measured.seconds == pytest.approx(2)
        assert (measured.records, measured.size_bytes, measured.times_ms) == (10, 2**20, {"read": [1.5]})

    run_simulation(1, story)


@pytest.mark.parametrize(
    ("run", "load", "records", "seconds"),
    [
        (runs.produce, runs.Load(16, seconds=10, rate=10), 100, 10),
        (runs.produce, runs.Load(16, seconds=1, rate=2_500), 2_500, 1),
        (runs.produce, runs.Load(16, seconds=2, rate=0.1), 1, 2),
        (runs.produce, runs.Load(16, seconds=1, records=21, rate=10), 21, 2),
        (runs.latency, runs.Load(16, seconds=2, rate=5), 10, 2),
        (runs.latency, runs.Load(16, seconds=2, rate=0.1), 1, 2),
    ],
)
def test_a_benchmark_keeps_to_its_rate_and_duration(run, load, records, seconds) -> None:
    async def story(simulation: Simulation) -> None:
        servers = WholeCluster(simulation)
        await servers.start()
        async with servers.client() as client:
            admin = Admin(client)
            await admin.create_topic("t", partitions=1, replication_factor=1)
            measurement = Measurement(client.clock)
            await run(Cluster(client, admin, pytest.fail), measurement, "t", load, timeout_ms=30_000)
            assert measurement.progress.records == records
            assert measurement.seconds == pytest.approx(seconds, abs=0.2)

    run_simulation(1, story)
