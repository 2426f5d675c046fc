"""When the files of an earlier run are used, rebuilt or refused."""

from contextlib import closing, contextmanager

import pytest

from streamkeep import TopicPartition
from streamkeep.streams import App, StateError
from streamkeep.streams.runtime.state_directory import TOMBSTONE_RETENTION_MS, StateDirectory
from streamkeep_common.seams.real.disk import RealDisk


@pytest.fixture(params=["sqlite", "rocksdb"])
def opened(request, tmp_path):
    if request.param == "rocksdb":
        pytest.importorskip("rocksdict")

    @contextmanager
    def open_store(app="a", topic_id=b"1", end=20, now_ms=0, cut_version=0):
        options = App(app, store=request.param, state_dir=tmp_path)._options
        with (
            closing(StateDirectory(options, RealDisk(), lambda: now_ms)) as directory,
            closing(directory.open(TopicPartition(f"{app}.state", 0), topic_id, end, cut_version)) as backend,
        ):
            yield backend

    with open_store() as backend:
        backend.write({b"": b"", b"c": b"1", b"gone": b"2"}, 5)
        backend.write({b"gone": None}, 10)
    return open_store


def test_a_store_goes_on_from_its_checkpoint(opened):
    with opened() as backend:
        assert (backend.offset, dict(backend.items()), backend.get(b"gone")) == (
            10,
            {b"": b"", b"c": b"1"},
            None,
        )


@pytest.mark.parametrize(
    "change", [{"topic_id": b"2"}, {"end": 9}, {"cut_version": 3}, {"now_ms": TOMBSTONE_RETENTION_MS}]
)
def test_a_store_that_cannot_catch_up_is_rebuilt(opened, change):
    with opened(**change) as backend:
        assert (backend.offset, list(backend)) == (0, [])


def test_two_processes_share_no_files(opened):
    with opened() as one, opened() as other:
        assert (one.offset, other.offset) == (10, 0)


def test_the_store_of_another_application_is_refused(opened, tmp_path):
    (tmp_path / "a").rename(tmp_path / "b")
    (tmp_path / "b/0/a.state").rename(tmp_path / "b/0/b.state")
    with pytest.raises(StateError, match=r"copy of a\.state-0, not of b\.state-0"), opened("b"):
        pass


def test_a_damaged_store_says_what_to_do(opened, tmp_path):
    for file in tmp_path.glob("a/0/*/*/*"):
        file.write_bytes(b"damage" * 100)
    with pytest.raises(StateError, match="Delete the directory"), opened():
        pass
