"""A restart of an unchanged program rewrites no join, whatever values the program obtains as it starts."""

import importlib
import sys
import uuid

import pytest

from tests.support.streams.rolling import Rolling

HELPERS = """
import os
POD = os.environ["POD"]
BASE = 11
"""
PROGRAM = """
import os, time, uuid
from dataclasses import dataclass
from decimal import Decimal
import start_helpers
from start_helpers import BASE, POD

STARTED = time.time_ns()
LABEL = f"pod {POD}"
FEE = BASE * 2
RATE = Decimal("12")
class Settings:
    share = 13
    def __init__(self, most): self.pod, self.most = os.getenv("POD"), most
SETTINGS = Settings(most=14)
@dataclass
class Result:
    n: int
    def origin(self): return POD

def program(app):
    run = uuid.uuid4().hex
    orders, rates = (app.table(each, key=str, value=int) for each in ("orders", "rates"))
    STEPS.to("out")
"""
PLACES = {
    "merge": "orders.join(rates, lambda *_: [str(VALUE)])",
    "foreign key": "orders.join(rates, lambda *_: [str(VALUE)], on=chr)",
    "on": "orders.join(rates, max, on=lambda it: VALUE and chr(it))",
    "after": "orders.join(rates, max).map(lambda _: [str(VALUE)])",
}


@pytest.fixture
def start(tmp_path_factory, monkeypatch):
    def load(place, value, old="", new=""):
        directory = tmp_path_factory.mktemp("program")
        program = PROGRAM.replace("STEPS", PLACES.get(place, place).replace("VALUE", value))
        for name, text in {"start_helpers": HELPERS, "start_program": program}.items():
            (directory / f"{name}.py").write_text(text.replace(old, new))
            monkeypatch.delitem(sys.modules, name, raising=False)
        monkeypatch.syspath_prepend(directory)
        monkeypatch.setenv("POD", uuid.uuid4().hex)
        return importlib.import_module("start_program").program

    return load


def running(program):
    app = Rolling(program)
    app.send("rates", a=1)
    app.send("orders", a=97)
    return app


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("value", ["STARTED", "POD", "start_helpers.POD", "LABEL", "SETTINGS.pod", "run"])
def test_a_value_that_differs_at_each_start_rewrites_nothing(start, place, value):
    app, again = running(start(place, value)), start(place, value)
    assert not app.check(again)
    app.deploy(again)
    assert len(app.records("out")) == 1


def test_such_a_value_in_a_method_of_the_results_rewrites_nothing(start):
    place = "orders.join(rates, lambda it, _: Result(it), value=Result)"
    app = running(start(place, ""))
    app.deploy(start(place, ""))
    assert len(app.records("out")) == 1


@pytest.mark.parametrize("place", ["merge", "after"])
@pytest.mark.parametrize(
    ("value", "old", "result"),
    [("FEE", "11", "2"), ("RATE", "12", "1"), ("SETTINGS.share", "13", "1"), ("SETTINGS.most", "14", "1")],
)
def test_an_edited_constant_still_rewrites_the_results(start, place, value, old, result):
    app = running(start(place, value))
    app.deploy(start(place, value, old, "1"))
    assert app.rows("out") == {"a": [result]}
