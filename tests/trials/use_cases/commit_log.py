"""Clients append to one value with compare-and-set. Replicas must have exactly the accepted writes."""

from concurrent.futures import ThreadPoolExecutor

from examples.commit_log import Write, submit
from streamkeep.blocking import Client
from streamkeep.streams import View

CLIENTS, WRITES = 3, 24


def run(reader):
    reader.follow_section()
    with (
        View(reader.bootstrap, "key-value", key=str, value=str) as replica,
        ThreadPoolExecutor(CLIENTS) as pool,
    ):
        accepted = sorted(
            each for some in pool.map(append, [reader] * CLIENTS, range(CLIENTS)) for each in some
        )
        assert [version for version, _ in accepted] == list(range(1, len(accepted) + 1)), accepted
        assert 0 < len(accepted) < CLIENTS * WRITES
        print(f"  {CLIENTS * WRITES} writes are answered, and {len(accepted)} of them accepted")
        words = "".join(word for _, word in accepted)
        printed = reader.type("python examples/commit_log.py localhost:7101")
        assert printed == f"leader = ann\nwords = {words}\n", printed
        reader.expect(
            "a new and a running replica have them", lambda: dict(replica), {"leader": "ann", "words": words}
        )


def append(reader, number):
    """Return the version and the word of each write that was accepted."""
    accepted, value, version = [], "", 0
    with Client(reader.bootstrap) as client:
        for step in range(WRITES):
            if (number, step) == (0, WRITES // 2):
                reader.kill_leader("writes")
            word = f"{number}.{step};"
            answer = submit(client, Write("words", value + word, expected_version=version))
            value, version = answer.value, answer.version
            if answer.accepted:
                accepted.append((version, word))
    return accepted
