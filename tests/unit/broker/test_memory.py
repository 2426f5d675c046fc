"""The startup check and the sizing guide state the same need of memory."""

from pathlib import Path

from streamkeep_broker.groups.queues import frames, links
from streamkeep_broker.memory import KAFKA_CACHE_BYTES, QUEUES_BYTES, needed_bytes
from streamkeep_broker.services import batch_cache
from streamkeep_common.limits import MIB
from streamkeep_common.settings import BrokerSettings

SIZING = Path(__file__).parents[3] / "docs" / "operations" / "sizing.md"


def test_the_formula_counts_the_buffers_that_the_broker_has():
    assert KAFKA_CACHE_BYTES == batch_cache.CACHE_BYTES
    assert QUEUES_BYTES == frames.CACHE_BYTES + links.HOST_UNSENT_BYTES


def test_the_sizing_guide_gives_the_formulas_result_for_the_defaults():
    settings = BrokerSettings.of({"id": "1", "data_dirs": "/data"})
    assert f"**{needed_bytes(settings) // MIB} MiB**" in SIZING.read_text()


def test_the_formula_covers_the_replay_of_a_large_journal():
    settings = BrokerSettings.of({"id": "1", "data_dirs": "/data", "journal_bytes": "1GiB"})
    assert needed_bytes(settings) > 2 * settings.journal_bytes
