"""What a walk's seed chooses before the shop opens: the sizes, the selections and the operator's habits."""

import random
from typing import NamedTuple

SCHEMAS, DEAD_LETTERS, STATE = "__schemas", "shipping.dead", "tally.*"
_OWN = (
    "orders",
    "invoices",
    "visits",
    "customers",
    "receipts",
    "refunds",
    "reports*",
    "counts",
    "statements",
    "__connect*",
)


class Selection(NamedTuple):
    """The patterns of a link file."""

    topics: tuple[str, ...]
    exclude_topics: tuple[str, ...] = ()
    lacks: str | None = None
    """The pattern of the shop's topics that they leave out."""


SELECTIONS = {
    "everything": Selection(("*",)),
    "by-name": Selection((*_OWN, DEAD_LETTERS, STATE)),
    "no-schemas": Selection(("*",), (SCHEMAS,), lacks=SCHEMAS),
    "no-dead-letters": Selection(("*",), ("*.dead",), lacks=DEAD_LETTERS),
    "no-state": Selection((*_OWN, DEAD_LETTERS), lacks=STATE),
}
SUBSETS = {
    (): (),
    ("orders",): (SCHEMAS, DEAD_LETTERS, STATE),
    ("orders", "receipts"): (SCHEMAS, DEAD_LETTERS, STATE),
    ("orders", DEAD_LETTERS): (SCHEMAS, STATE),
    ("invoices", "customers"): (SCHEMAS, STATE),
}
"""Topics that may be restored before the others, and what they lack."""


class Setup(NamedTuple):
    brokers: int
    standby_brokers: int
    """Also the size of a cluster that replaces a lost one."""
    link: str
    restored_first: tuple[str, ...]
    second_registry: bool
    """The standby, and a cluster that replaces a lost one, begin with a schema of their own."""
    longer_retention: bool
    """A retention is raised between each safeguard and its accident."""
    topic_apply: bool
    mirror_drill: bool
    """Like `topic_apply`, whether that command follows each procedure."""

    def __str__(self):
        values = self._asdict() | {"restored_first": ",".join(self.restored_first)}
        return " ".join(name if it is True else f"{name}={it}" for name, it in values.items() if it)


def choose(seed):
    rng = random.Random(f"setup {seed}")
    brokers = rng.choice((1, 1, 2))  # Several procedures add a broker.
    return Setup(
        brokers,
        standby_brokers=rng.choice((1, 1, brokers)),
        link=rng.choice(list(SELECTIONS)),
        restored_first=rng.choice(list(SUBSETS)),
        second_registry=rng.random() < 1 / 2,
        longer_retention=rng.random() < 2 / 3,
        topic_apply=rng.random() < 2 / 3,
        mirror_drill=rng.random() < 1 / 3,
    )
