"""A join's digest changes with the code and types that compute its rows, and with nothing else."""

import importlib
import os
import subprocess
import sys

import pytest

HELPERS = """
COUNTRIES = {"DE", "FR"}
LIMIT = 11
def tax(price): return price * 12
"""
PROGRAM = """
import dataclasses, functools, logging, os, msgspec, pydantic
import digest_helpers
from digest_helpers import COUNTRIES, tax
from streamkeep.streams import App
from streamkeep.streams.runtime.fill_plan import plan_filling
from streamkeep.streams.topology.about import about
from streamkeep.streams.topology.layout import Layout

RATES = {"now": os.urandom(8)}
LOG = logging.getLogger(__name__)
class Service:
    def __init__(self): self.token = os.urandom(8)
    def ask(self): return self.token, 19
SERVICE = Service()
class Inner(msgspec.Struct):
    size: int = 13
class Model(pydantic.BaseModel):
    weight: int = 14
@dataclasses.dataclass
class Row:
    inner: Inner
    tags: list[str] = dataclasses.field(default_factory=list)
    @property
    def price(self): return 15
class Pricer:
    def __init__(self): self.margin = 16
    def price(self, row, fee): return LOG.info(RATES) or tax(row.price) + self.margin + fee + cached()
@functools.cache
def cached(): return 17, SERVICE.ask()

app = App("shop")
rows = app.table("rows", key=str, value=Row).filter(lambda it: it in COUNTRIES or it in {"a", "b", "c"})
rows = rows.filter(lambda it: digest_helpers.LIMIT)
rows = rows.map(functools.partial(Pricer().price, fee=18), value=Model)
app.stream("orders", key=str, value=int).map(abs).join(rows, max).to("out")
graph = app._graph
(DIGEST,) = plan_filling(graph, about(Layout(graph, {"rows": 1, "orders": 1}))).digests.values()
print(DIGEST)
"""


@pytest.fixture
def digest(tmp_path_factory, monkeypatch):
    def load(old="", new=""):
        directory, modules = tmp_path_factory.mktemp("program"), {"helpers": HELPERS, "program": PROGRAM}
        for name, text in modules.items():
            (directory / f"digest_{name}.py").write_text(text.replace(old, new))
            sys.modules.pop(f"digest_{name}", None)
        monkeypatch.syspath_prepend(directory)
        monkeypatch.chdir(directory)
        return importlib.import_module("digest_program").DIGEST

    return load


@pytest.mark.parametrize(
    ("old", "new"),
    [*((str(each), "0") for each in range(11, 20)), ("FR", "IT"), ("size", "depth"), ("+ fee", "- fee")],
)
def test_a_change_to_the_rows_changes_the_digest(digest, old, new):
    assert digest(old, new) != digest()


@pytest.mark.parametrize(("old", "new"), [("\nRATES", "\n# Comment\nRATES"), ("abs", "int"), ("max", "min")])
def test_other_changes_keep_it(digest, old, new):
    assert digest(old, new) == digest()


def test_another_process_has_the_same_digest(digest):
    expected = digest()
    command = [sys.executable, "digest_program.py"]
    printed = subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": "7"}, text=True)
    assert printed.strip() == expected
