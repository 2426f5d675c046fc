"""The deliberate differences from Kafka Streams. The guide's table lists them, and each has a case here that
shows it.
"""

from tests.support.source import ROOT
from tests.support.streams.described import Case

GUIDE = ROOT / "docs/guides/from-stream-processors.md"
_HEADER = "| difference | Streamkeep | Kafka Streams |"


def listed():
    """The names in the first column of the guide's table."""
    rows = GUIDE.read_text().partition(_HEADER)[2].partition("\n\n")[0].splitlines()[2:]
    return [row.split("|")[1].strip() for row in rows]


def _stream(topic="a"):
    return {"op": "stream", "topic": topic}


def _table(**options):
    return {"op": "table", "topic": "b", "is_compared": False, **options}


def _window(kind, source=0, **options):
    return {"op": "window", "inputs": [source], "kind": kind, "size": 10, "every": 10, "grace": 0, **options}


def _join(kind="left_join", right=1, **options):
    return {"op": "join", "inputs": [0, right], "kind": kind, **options}


def _records(*times, topic="a", key="k", value=1):
    return [[topic, key, value, 1_000 + time] for time in times]


EXAMPLES = {
    "tombstones": Case([_stream()], _records(0, value=None)),
    "missing keys": Case([_stream(), _table(), _join()], _records(0, key=None)),
    "stream time": Case(
        [_stream(), {"op": "filter", "inputs": [0]}, _window("fixed", 1)], _records(50, value=4) + _records(0)
    ),
    "sliding windows": Case([_stream(), _window("sliding")], _records(0, 5)),
    "session bounds": Case([_stream(), _window("session")], _records(0, 10)),
    "late records in sliding and session windows": Case(
        [_stream(), _window("session", like_ours=True)], _records(0, 8, 16, 1)
    ),
    "unmatched records out of order": Case(
        [_stream(), _stream("b"), _join(within=5, grace=30)],
        _records(20, key="other") + _records(0) + _records(1, topic="b"),
    ),
    "merging a stream with itself": Case([_stream(), {"op": "merge", "inputs": [0, 0]}], _records(0)),
    "joins with a table": Case([_stream(), _table(), _join()], _records(5, topic="b") + _records(0)),
    "tombstones out of order": Case(
        [_stream(), _table(versioned=True), _join()],
        _records(5, topic="b") + _records(0, topic="b", value=None) + _records(9),
    ),
    "joining a table with itself": Case(
        [_table(), _join("join", right=0)], _records(0, topic="b") + _records(1, topic="b", value=None)
    ),
    "updates of a table": Case(
        [
            _table(),
            {"op": "table", "topic": "a"},
            _join("join", on=True),
            {"op": "changes", "inputs": [2]},
        ],
        _records(9, key="k1") + _records(0, topic="b") + _records(1, topic="b", value=8),
    ),
}
