"""A join of tables that is reset cannot delete its earlier results, and says so."""

import pytest

from streamkeep.blocking import Admin
from tests.integration.test_streams_deployments import cluster, shop

__all__ = ["cluster", "shop"]


@pytest.mark.parametrize("on", [{}, {"on": str}])
def test_the_rows_that_a_left_join_has_left_are_announced_and_the_advice_drops_them(shop, caplog, on):
    def version(how):
        def declare(shop):
            join = getattr(shop.table("orders"), how)
            join(shop.table(), lambda _order, customer: [customer], name="j", **on).to(shop.out)

        return declare

    shop.send("customers", **{"1": 7})
    shop.send("orders", **{"1": 1, "2": 2})
    shop.run(version("left_join"))
    assert "earlier row" not in caplog.text
    shop.follow_advice(version("join"))
    assert f"topic '{shop.out}' keeps any earlier row" in caplog.text
    shop.follow_advice(version("left_join"))
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.out)
    caplog.clear()
    shop.follow_advice(version("join"))
    assert {key: row for key, row in shop.read() if row} == {"1": [7]} and "earlier row" not in caplog.text
