"""`streamctl schema import` moves Apicurio's schemas to Streamkeep with their ids, and can be repeated."""

from __future__ import annotations

from streamkeep._schema_formats import SCHEMA_TYPES
from tests.ecosystem.registry import comparing, stories
from tests.ecosystem.registry.servers import Registry
from tests.ecosystem.registry.stories import Request
from tests.ecosystem.trial.harness import Trial
from tests.support.cli.program import STREAMCTL

FIRST_SEED = 999_999_000
"""Far from the seeds of the stories, whose subjects must be new."""


def add_schemas(source: Registry, round_number: int) -> list[str]:
    """Register a schema of each type, and one that refers to it. Return the subjects."""
    subjects = []
    for offset in range(len(SCHEMA_TYPES)):
        story = list(stories.references(FIRST_SEED + round_number * len(SCHEMA_TYPES) + offset))
        for request in story[1:3]:
            source.ask(request.method, request.path, request.body)
            subjects.append(request.subject)
    return subjects


def check(trial: Trial, ours: Registry, theirs: Registry) -> str:
    subjects = []
    for round_number in range(2):
        subjects += add_schemas(theirs, round_number)
        options = ["--from", theirs.url, "--schema-registry", ours.url, "--yes"]
        trial.run(f"import-{round_number}", [*STREAMCTL, "schema", "import", *options])
    for subject in subjects:
        path = f"/subjects/{subject}/versions/1"
        ids = [each.ask("GET", path)["id"] for each in (ours, theirs)]
        assert ids[0] == ids[1], f"{subject} has the id {ids[0]} instead of {ids[1]}"
        story = [Request("get version", "GET", path), Request("get id", "GET", f"/schemas/ids/{ids[0]}")]
        for exchange in comparing.run(story, ours, theirs):
            assert exchange.ours == exchange.theirs, str(exchange)
    return f"schema import copied {len(subjects)} subjects from Apicurio in two rounds, with their ids"
