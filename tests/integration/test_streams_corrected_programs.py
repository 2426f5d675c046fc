"""A program that corrects a mistake is accepted if it can be, and is called exact only if it is."""

import re
from functools import partial

import pytest

from streamkeep.blocking import Admin
from streamkeep.streams import ProcessingError, TopologyError, count, total
from tests.integration.test_streams_deployments import cluster, shop

__all__ = ["cluster", "shop"]


def codes(caplog):
    found = {each.code for each in caplog.records if hasattr(each, "code")}
    caplog.clear()
    return found


def summed(shop, value=int, factor=1):
    groups = shop.table(value=value).group_by(lambda _: "all")
    groups.agg(name="g", n=total(lambda row: int(row) * factor)).to(shop.out)


def copied(shop, value=int):
    shop.table(value=value).to(shop.out)


@pytest.mark.parametrize(("version", "rows"), [(summed, {"all": {"n": 3}}), (copied, {"a": 1, "b": 2.5})])
def test_a_corrected_type_names_the_skipped_rows_and_the_advice_brings_them_back(shop, caplog, version, rows):
    shop.send("customers", a=1, b=2.5)
    for _ in range(2):
        shop.run(version, errors="skip")
    assert codes(caplog) == {"record-failed"}
    corrected = partial(version, value=float)
    with pytest.raises(TopologyError, match="lacks the updates") as refusal:
        shop.build(corrected, errors="skip").run(shop.bootstrap)
    (step,) = re.findall(r"--step (\S+)`", refusal.value.advice)
    shop.reset(step)
    shop.run(corrected, errors="skip")
    assert dict(shop.read()) == rows and not codes(caplog) and not shop.accepted


def test_a_row_that_fails_after_it_is_stored_is_recomputed_without_a_warning(shop, caplog):
    shop.send("customers", a=1)
    shop.run(partial(summed, factor=None), errors="skip")
    assert codes(caplog) == {"record-failed"}
    shop.run(partial(summed, factor=2), errors="skip")
    assert dict(shop.read()) == {"all": {"n": 2}} and not codes(caplog)


def grouped(shop, **key):
    shop.table().group_by(lambda row: ("n", row), **key).agg(n=count()).to(shop.out)


def rekeyed(shop, **key):
    shop.table().changes().key_by(lambda row: ("n", row), **key).agg(n=count()).to(shop.out)


@pytest.mark.parametrize(("version", "errors"), [(grouped, "stop"), (rekeyed, "stop"), (grouped, "skip")])
def test_a_step_that_has_stored_nothing_takes_the_advised_key(shop, caplog, version, errors):
    shop.send("customers", a=1)
    if errors == "stop":
        with pytest.raises(ProcessingError, match="key="):
            shop.run(version)
    else:
        shop.run(version, errors=errors)
    caplog.clear()
    shop.run(partial(version, key=tuple[str, int]), errors=errors)
    assert shop.read() == [('["n",1]', {"n": 1})] and not codes(caplog)
    with pytest.raises(TopologyError, match="incompatible"):
        shop.run(version)


def joined(shop):
    table = shop.table()
    table.join(table.map(abs), max, name="j").to(shop.out)


@pytest.mark.parametrize(("version", "is_recreated"), [(summed, False), (copied, True), (joined, False)])
def test_a_deleted_output_of_a_table_gets_all_rows_once(shop, caplog, version, is_recreated):
    shop.send("customers", a=1, b=2)
    shop.run(version)
    rows = sorted(dict(shop.read()).items())
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.out)
        if is_recreated:
            admin.create_topic(shop.out, settings={"cleanup_policy": "compact"})
    for _ in range(2):
        shop.run(version)
        assert shop.read() == rows != []
    assert not codes(caplog)


def test_the_advice_for_a_missing_table_creates_a_compacted_topic(shop):
    with pytest.raises(TopologyError) as refusal:
        shop.run(lambda shop: shop.table("missing"))
    assert refusal.value.advice.endswith("missing --set cleanup_policy=compact")
