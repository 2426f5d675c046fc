"""Two compacted logs that are read side by side agree exactly if their tables do."""

import random
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from streamkeep.mirror.comparison import values
from streamkeep.mirror.logs.unmatched import Unmatched, UnmatchedKeys
from streamkeep_common.errors import StreamkeepError

END = 14


def compacted(log, rng):
    dropped, below = sorted(rng.randrange(END + 1) for _ in range(2))
    last = {key: at for at, key, _ in log if at < below}
    return [
        (at, key, value)
        for at, key, value in log
        if at >= below or (last[key] == at and (value or at >= dropped))
    ]


def table(log, changed):
    last = {key: (at, value) for at, key, value in log}
    return {key: each for key, each in last.items() if each[1] and key not in changed}


async def test_independent_compaction_is_no_difference_and_a_lost_value_or_tombstone_is(monkeypatch):
    rng, verdicts = random.Random(1), set()

    async def read(_self, log, offsets):
        rows, size = [each for each in log if each[0] in offsets], rng.randint(1, 6)
        for first in range(0, len(rows), size):
            yield rows[first : first + size]

    async def ends(_log, partitions, *_):
        return dict.fromkeys(partitions, END)

    monkeypatch.setattr(values.ValueComparison, "_read", read)
    monkeypatch.setattr(values, "offsets_of", ends)
    for _ in range(2_000):
        log = [(at, b"%d" % rng.randrange(5), rng.choice([None, b"1", b"2"])) for at in range(END)]
        source, mirror = (compacted([each for each in log if rng.random() > 0.07], rng) for _ in range(2))
        point = END - rng.randrange(4)
        changed = {key for at, key, _ in source + mirror if at >= point}
        with closing(UnmatchedKeys()) as unmatched:
            comparison = values.ValueComparison(source, mirror, ("t", 0), unmatched, lambda _: None)
            verdicts.add(agrees := await comparison.agrees(range(point), 0))
        assert agrees == (table(source, changed) == table(mirror, changed)), (source, mirror, point)
    assert verdicts == {True, False}


def test_a_full_temporary_directory_is_explained():
    with closing(UnmatchedKeys()) as unmatched:
        unmatched._database.execute("PRAGMA max_page_count = 3")
        with pytest.raises(StreamkeepError, match="TMPDIR"):
            unmatched.add(Unmatched(b"%d" % at, at, is_in_source=True, has_value=True) for at in range(9_000))


def test_without_a_writable_directory_the_keys_stay_in_memory(monkeypatch):
    monkeypatch.setattr("tempfile.gettempdir", Mock(side_effect=FileNotFoundError))
    monkeypatch.setattr(sqlite3, "connect", connect := Mock(wraps=sqlite3.connect))
    with closing(UnmatchedKeys()) as unmatched:
        unmatched.add([Unmatched(b"k", 7, is_in_source=True, has_value=True)])
        assert unmatched.first_value() == (7, True)
    connect.assert_called_once_with(":memory:")
