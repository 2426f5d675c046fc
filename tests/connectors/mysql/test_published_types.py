"""The columns that the sink creates in MySQL and MariaDB have the published types."""

from datetime import datetime, timedelta
from decimal import Decimal

import pytest

from tests.connectors.sql.test_published_types import copy


@pytest.mark.parametrize(
    ("published", "values", "largest"),
    [
        ("decimal(12,2)", ["9.99", "100.00"], Decimal(100)),
        ("decimal", ["9.123456789012345678901", "8"], Decimal("9.123456789012345678901")),
        (
            "timestamp",
            ["2024-03-25T09:00:00.000001+01:00"],
            datetime.fromisoformat("2024-03-25T08:00:00.000001"),
        ),
        ("time", ["08:00:00.5"], timedelta(hours=8, seconds=0.5)),
        ("interval", ["PT9H", "P2D"], Decimal(172_800)),
        ("binary", ["AP8="], b"\0\xff"),
    ],
)
async def test_values_compare_as_their_type_does(delivery, target, published, values, largest):
    await copy(delivery, published, *values)
    assert target.sql("select max(v) from items") == [(largest,)]
