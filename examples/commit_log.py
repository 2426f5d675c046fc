"""Commit log: a key-value table with compare-and-set, of which any program can hold a replica.

streamctl topic create writes --partitions 1
echo '{"key": "leader", "value": "ann", "expected": null}' | streamctl produce writes
streamctl streams run examples/commit_log.py --until end
python examples/commit_log.py localhost:7101
"""

import sys

from msgspec import UNSET, Struct, UnsetType

from streamkeep.streams import App, View


class Write(Struct):
    """A value of None deletes the key. With `expected`, the write applies only if that is the value now."""

    key: str
    value: str | None
    expected: str | UnsetType | None = UNSET


def absent() -> str | None:
    return None


def apply(current: str | None, write: Write) -> str | None:
    return write.value if write.expected in (UNSET, current) else current


# The order of the log decides between competing writes, so all replicas agree.
app = App("key-value")
table = app.stream("writes", value=Write).key_by(lambda write: write.key).fold(absent, apply)
table.to("key-value")

if __name__ == "__main__":
    with View(sys.argv[1], "key-value", key=str, value=str) as replica:
        sys.stdout.writelines(f"{key} = {value}\n" for key, value in sorted(replica.items()))
