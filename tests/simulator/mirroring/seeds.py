"""The mirroring world: every third seed plays the operator's story, and the others the story of faults."""

from tests.simulator.mirroring import operator_story, story

REQUIRED = (*story.REQUIRED, *operator_story.REQUIRED)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return (operator_story if seed % 3 == 2 else story).run_seed(seed, keep_trace=keep_trace)
