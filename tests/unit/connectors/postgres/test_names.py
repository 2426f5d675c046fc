import pytest

from streamkeep.connect import Context
from streamkeep.connect.connectors.postgres.settings import Names, Settings
from streamkeep_common.topics import check_topic_name


def test_each_table_has_a_valid_topic_of_its_own():
    tables = ["Orders", "public.orders", '"Orders"', '"a.b".c', 'a."b.c"', "größe", "grüße"]
    names = Names(Settings("", tables, "shop"), Context(name="My-Shop" * 20, id="0" * 16, client=None))
    assert list(names.topics)[:2] == ["shop.public.orders", "shop.public.Orders"]
    assert len(names.topics) == 6
    assert len(names.slot) <= 63
    for topic in names.topics:
        check_topic_name(topic)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("tables", []),
        ("tables", ["a.b.c"]),
        ("tables", ["public.*"]),
        ("slot", "a'b"),
        ("topic_prefix", "__a"),
    ],
)
def test_a_bad_setting_is_named(name, value):
    with pytest.raises(ValueError, match=name):
        Settings(**{"dsn": "", "tables": ["a"], name: value})
