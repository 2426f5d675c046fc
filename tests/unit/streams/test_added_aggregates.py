"""States that were stored before an aggregate was added are read with their types."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

from streamkeep.streams import count, last, total
from streamkeep.streams.engine.added_aggregates import reducer_codec
from streamkeep.streams.engine.reducers import AggReducer


@dataclass
class Order:
    amount: int


@dataclass
class Refund:
    amount: int


@pytest.mark.parametrize("amount", [5, Decimal("1.50")], ids=["plain", "tagged"])
@pytest.mark.parametrize(
    ("type_of", "holding"),
    [
        (lambda it: it, lambda it: it),
        (lambda it: tuple[int, it], lambda it: (1, it)),
        (lambda it: list[it], lambda it: [it, it]),
        (lambda it: list[tuple[int, int, it]], lambda it: [(1, 2, it)]),
    ],
    ids=["table", "window", "partials", "sessions"],
)
def test_old_and_new_states_are_told_apart(type_of, holding, amount):
    kept = {"b": last(value=Order), "d": total()}
    old, new = AggReducer(kept, Any), AggReducer(kept | {"a": last(value=Refund), "c": count()}, Any)
    before, after = (reducer_codec(each, type_of(each.state_type)) for each in (old, new))
    new.earlier_names = [old.names]
    stored = before.encode_state(holding(((7, Order(1)), amount)))
    assert after.decode(stored) == holding((None, (7, Order(1)), None, amount))
    whole = holding(((8, Refund(2)), (7, Order(1)), 3, amount))
    assert after.decode(after.encode_state(whole)) == whole
