"""The console neither hides nor misspells the names that it shows."""

import re

import pytest

from streamctl.console.rendering import sentence
from streamctl.console.topology import NODE_HEIGHT, NODE_WIDTH, draw, short_labels


@pytest.mark.parametrize("last", ["a --> c", "c --> a"])
def test_an_arrow_passes_beside_the_boxes_between_its_ends(last):
    drawing = draw(f'a[/"a"/]\nb("b")\nc("c")\na --> b\nb --> c\n{last}')
    paths = " ".join(each.path for each in drawing.edges)
    lanes = [tuple(map(int, each)) for each in re.findall(r"(\d+) (\d+)H(\d+)", paths)]
    assert lanes
    for start, y, end in lanes:
        assert 0 < y < drawing.height
        for node in drawing.nodes:
            is_in_column = node.x < (start + end) / 2 < node.x + NODE_WIDTH
            assert not (is_in_column and node.y <= y <= node.y + NODE_HEIGHT)


def test_long_names_that_end_alike_get_different_labels():
    names = [f"{start}.payments.settled.version-2" for start in ("eu", "us", "company.x.eu", "company.x.us")]
    labels = short_labels([*names, "app.short"], "app.")
    assert len(set(labels.values())) == 5 and max(map(len, labels.values())) <= 19
    assert labels["app.short"] == "short"


def test_a_sentence_keeps_the_spelling_of_a_name_that_starts_it():
    assert sentence("orders:0 has no leader") == "orders:0 has no leader."
    assert sentence("orders: rows are left out") == "orders: rows are left out."
    assert sentence("the topic is empty") == "The topic is empty."
