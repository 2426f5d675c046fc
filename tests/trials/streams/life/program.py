"""The versions of a shop's random application. Each feature is a step and an output of the same name."""

import asyncio
import time
from dataclasses import dataclass, field, make_dataclass
from functools import cached_property, partial

import msgspec
import pydantic

from streamkeep.streams import (
    App,
    Process,
    collect,
    count,
    count_distinct,
    hopping,
    least,
    mean,
    most,
    total,
    tumbling,
)

GRACE_MS = 40
AGGREGATES = [("n",), ("n", "spent"), ("most", "n", "spent")]
OF_GROUPS = {each.__name__: each for each in (count, count_distinct, least, mean, most, total)}
LISTED = 2
OF_GROUPS["collect"] = partial(collect, LISTED)
CHOICES = {
    "joined": {"how": ["join", "left_join"], "least_tier": [0, 2], "factor": [1, 10, 100]},
    "located": {
        "how": ["join", "left_join"],
        "least_tier": [0, 2],
        "field": ["", "land", "zone"],
        "fee": [0, 5],
    },
    "grouped": {
        "rows": ["customers", "taxed"],
        "by": ["region", "tier"],
        "least_tier": [0, 2],
        "columns": [("count", "total"), tuple(OF_GROUPS)],
    },
    "ranked": {
        "by": ["region", "rebate"],
        "least_tier": [0, 2],
        "limit": [1, 2, 4],
        "ascending": [False, True],
        "nulls": ["group", "drop"],
    },
    "rollup": {"by": ["customer", "currency"]},
    "totals": {"by": ["customer", "currency"], "columns": AGGREGATES},
    "visits": {"by": ["customer", "currency"], "columns": AGGREGATES[:2]},
    "windows": {
        "by": ["customer", "currency"],
        "columns": AGGREGATES,
        "size": [100, 300],
        "corrects": [False, True],
    },
}
EVERY_MS = 100
SLICE_MS = 20
"""Less than the disorder of the orders, so that many of these windows are corrected."""
MODELS = ("dataclass", "struct", "pydantic")


def random_feature(name, rng):
    return {option: rng.choice(values) for option, values in CHOICES[name].items()}


def changed(version, rng):
    """Return a version in which one or two features are added, removed or altered."""
    version = dict(version)
    for name in rng.sample(list(CHOICES), rng.randint(1, 2)):
        if name not in version:
            version[name] = random_feature(name, rng)
        elif rng.random() < 0.25:
            del version[name]
        else:
            option, values = rng.choice(list(CHOICES[name].items()))
            others = [each for each in values if each != version[name][option]]
            version[name] = version[name] | {option: rng.choice(others)}
    return version


def model(kind, name, *fields):
    """Each field is a name, a type and perhaps a default."""
    if kind == "pydantic":
        return pydantic.create_model(name, **{each[0]: (*each[1:], ...)[:2] for each in fields})
    return (make_dataclass if kind == "dataclass" else msgspec.defstruct)(name, fields)


class ServiceError(Exception):
    pass


@dataclass
class Service:
    """What the application calls at the `places`, which are features or "orders"."""

    places: tuple = ()
    is_async: bool = False
    retries: int = 0
    delay_s: float = 0
    failing: set = field(default_factory=set)
    """The numbers of the calls that fail."""
    is_broken: bool = False
    calls: int = 0

    def after(self, place, stream, **options):
        if place not in self.places:
            return stream.map(lambda value: value, **options)
        if not self.is_async:
            return stream.map(lambda value: time.sleep(self.delay_s) or self._answer(value), **options)
        retries = {"retries": self.retries} if self.retries else {}
        return stream.map_async(self._call, concurrency=4, **retries, **options)

    async def _call(self, value):
        await asyncio.sleep(self.delay_s * (self.calls % 9))
        return self._answer(value)

    def _answer(self, value):
        self.calls += 1
        if self.is_broken or self.calls in self.failing:
            raise ServiceError
        return value


class Program:
    def __init__(self, name, kind, version, service, **options):
        self.app, self._kind, self._service = App(name, **options), kind, service
        order = model(
            kind, "Order", ("id", int), ("customer", str), ("amount", int), ("currency", str, "EUR")
        )
        orders = self.app.stream(f"{name}-orders", key=str, value=order)
        self._orders = service.after("orders", orders, value=order)
        self._orders.map(lambda order: {"order": order}).to(f"{name}-copied")
        if version.keys() & {"grouped", "joined", "located", "ranked"}:
            customer = model(kind, "Customer", ("region", str), ("tier", int, 1))
            self._customers = self.app.table(f"{name}-customers", key=str, value=customer)
        for feature, choices in sorted(version.items()):
            getattr(self, f"_{feature}")(**choices).to(f"{name}-{feature}")

    def _joined(self, how, least_tier, factor):
        table = self._of_tier(least_tier)
        if factor > 1:
            table = table.map(lambda customer: customer.tier * factor)

        def merge(order, row):
            return {"id": order.id, "points": getattr(row, "tier", row)}

        return self._service.after("joined", getattr(self._orders, how)(table, merge, name="joined"))

    def _located(self, how, least_tier, field, fee):
        """A `map` puts the region into `field`, so `merge` fails on another version's rows."""

        def merge(customer, row):
            return {"customer": customer, "region": row[field] if field and row else row, "fee": fee}

        regions = self._regions
        if field:
            regions = regions.map(lambda region: {field: {"tax": region.tax}})
        return getattr(self._of_tier(least_tier), how)(
            regions,
            merge,
            on=lambda customer: customer.region,
            name="located",
        )

    @cached_property
    def _regions(self):
        region = model(self._kind, "Region", ("tax", int, 19))
        return self.app.table(f"{self.app.name}-regions", key=str, value=region)

    def _grouped(self, rows, by, least_tier, columns):
        def with_points(customer, region=None):
            points = customer.tier + (region.tax if region else 0)
            return {"region": customer.region, "tier": str(customer.tier), "points": points}

        table = self._of_tier(least_tier)
        if rows == "taxed":
            table = table.join(self._regions, with_points, on=lambda customer: customer.region, name="taxed")
        else:
            table = table.map(with_points)
        aggregates = {each: OF_GROUPS[each](lambda row: row["points"]) for each in columns}
        return table.group_by(lambda row: row[by]).agg(name="grouped", **aggregates)

    def _ranked(self, by, least_tier, limit, ascending, nulls):
        def group(row):
            return row.value.region if by == "region" else {2: "low", 3: "high"}.get(row.value.tier)

        rows = self._of_tier(least_tier).with_key()
        groups = rows.filter(lambda row: nulls == "group" or group(row) is not None).group_by(group)
        return groups.top(limit, by=lambda row: row.value.tier, ascending=ascending, name="ranked")

    def _rollup(self, by):
        slices = self._keyed(by).window(tumbling(f"{SLICE_MS}ms"), allowed_lateness="1h").count(name="slices")
        windows = slices.map(lambda each: each.value).window(tumbling(f"{EVERY_MS}ms"), allowed_lateness="1h")
        return windows.agg(name="rollup", slices=count(), orders=total(), fewest=least())

    def _totals(self, by, columns):
        return self._keyed(by).agg(name="totals", **_aggregates(columns))

    def _visits(self, by, columns):
        def on_record(state, order):
            state.n += 1
            if "spent" in columns:
                state.spent += order.amount
            yield {each: getattr(state, each) for each in columns}

        fields = [(each, int, 0) for each in columns]
        visits = make_dataclass("Visits", fields, bases=(Process,), namespace={"on_record": on_record})
        return self._service.after("visits", self._keyed(by).process(visits, name="visits"))

    def _windows(self, by, columns, size, corrects):
        lateness = {"allowed_lateness": "1h"} if corrects else {}
        spec = hopping(f"{size}ms", f"{EVERY_MS}ms")
        windows = self._keyed(by).window(spec, grace=f"{GRACE_MS}ms", **lateness)
        return self._service.after("windows", windows.agg(name="windows", **_aggregates(columns)))

    def _of_tier(self, least):
        return self._customers.filter(lambda customer: customer.tier >= least) if least else self._customers

    def _keyed(self, by):
        return self._orders if by == "customer" else self._orders.key_by(lambda order: order.currency)


def _aggregates(columns):
    known = {
        "n": count(),
        "spent": total(lambda order: order.amount),
        "most": most(lambda order: order.amount),
    }
    return {each: known[each] for each in columns}
