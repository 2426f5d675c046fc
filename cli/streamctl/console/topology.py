"""Lays out the topology of a Streams application as a diagram that flows from left to right.

The nodes and edges are parsed from the Mermaid flowchart that each application stores in the cluster. This
module performs no I/O.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import NamedTuple

from streamctl.console.prefixes import common_prefix

NODE_WIDTH, NODE_HEIGHT = 168, 56
_COLUMN_WIDTH, _ROW_HEIGHT, _MARGIN = 196, 80, 8
_LANE_HEIGHT = 24
"""The room that a column leaves for each arrow that passes through it."""
_LABEL_LENGTH = 19
MAX_NODES = 300
_NODE = re.compile(r'(\w+)(\[/|\[\(|\()"(.*)"(?:/\]|\)\]|\))')
_EDGE = re.compile(r"(\w+) (-->|-\.->) (\w+)")
_KINDS = {"[/": "topic", "[(": "state", "(": "step"}


class Node(NamedTuple):
    """A box in the topology diagram, with the position of its top left corner.

    It stands for a topic, a stateful processing step (`state`) or a stateless one.
    """

    kind: str
    name: str
    x: int
    y: int


class Edge(NamedTuple):
    """An arrow between two nodes of the topology diagram, as an SVG path.

    It shows either a flow of records, or a lookup in a table.
    """

    path: str
    is_lookup: bool


class Drawing(NamedTuple):
    nodes: Sequence[Node]
    edges: Sequence[Edge]
    width: int
    height: int

    def labels(self, application: str) -> dict[str, str]:
        return short_labels({each.name for each in self.nodes}, f"{application}.")


def draw(mermaid: str) -> Drawing | None:
    """Lay out a flowchart. Returns None if it has no nodes, or too many to draw."""
    lines = [line.strip() for line in mermaid.splitlines()]
    labels = {found[1]: (_KINDS[found[2]], found[3]) for found in map(_NODE.fullmatch, lines) if found}
    if not 0 < len(labels) <= MAX_NODES:
        return None
    arrows = {(found[1], found[3]): found[2] for found in map(_EDGE.fullmatch, lines) if found}
    arrows = {ends: arrow for ends, arrow in arrows.items() if labels.keys() >= set(ends)}
    inputs = {node: [source for source, target in arrows if target == node] for node in labels}
    depths = _depths(inputs)
    places, height = _places(depths, arrows)
    nodes = {
        node: Node(kind, label.partition(" (")[0] if kind == "topic" else label, *places[node])
        for node, (kind, label) in labels.items()
    }
    edges = []
    for (source, target), arrow in arrows.items():
        lanes = [places[source, target, each] for each in _passed(depths[source], depths[target])]
        edges.append(Edge(_path(nodes[source], lanes, nodes[target]), arrow != "-->"))
    width = max(node.x for node in nodes.values()) + NODE_WIDTH + _MARGIN
    return Drawing(list(nodes.values()), edges, width, height)


def short_labels(names: Collection[str], prefix: str) -> dict[str, str]:
    """Cut each name, without `prefix`, to fit its box. Names that end alike show where they differ."""
    whole, kept = {each: each.removeprefix(prefix) for each in names}, _LABEL_LENGTH - 1

    def cut(text: str) -> str:
        if len(text) <= _LABEL_LENGTH:
            return text
        rivals = [each for each in whole.values() if each != text and each[-kept:] == text[-kept:]]
        if not rivals:
            return "…" + text[-kept:]
        alike = max(len(common_prefix([text, each])) for each in rivals)
        start = alike - kept // 2
        return text[:kept] + "…" if start <= 0 else f"…{text[start : start + kept - 1]}…"

    return {name: cut(text) for name, text in whole.items()}


def _passed(source: int, target: int) -> range:
    """Return the columns that an arrow between these two must pass. One that closes a cycle runs back."""
    return range(source + 1, target) if source < target else range(source, target - 1, -1)


def _places(
    depths: Mapping[str, int], arrows: Iterable[tuple[str, str]]
) -> tuple[dict[Hashable, tuple[int, int]], int]:
    """Return the top left corner of each node and of each lane, and the drawing's height.

    A lane's key is its arrow's source and target, and its column.
    """
    columns: dict[int, dict[Hashable, int]] = defaultdict(dict)
    for node, depth in depths.items():
        columns[depth][node] = _ROW_HEIGHT
    for source, target in arrows:
        for depth in _passed(depths[source], depths[target]):
            columns[depth][source, target, depth] = _LANE_HEIGHT
    tallest = max(sum(each.values()) for each in columns.values())
    places = {}
    for depth, heights in columns.items():
        y = _MARGIN + (tallest - sum(heights.values())) // 2
        for key, height in heights.items():
            places[key] = (_MARGIN + depth * _COLUMN_WIDTH, y)
            y += height
    return places, tallest - (_ROW_HEIGHT - NODE_HEIGHT) + 2 * _MARGIN


def _depths(inputs: Mapping[str, Sequence[str]]) -> dict[str, int]:
    """Return the length of the longest path to each node. An edge that closes a cycle is ignored."""
    depths: dict[str, int] = {}
    entered: set[str] = set()

    def visit(node: str) -> None:
        entered.add(node)
        for source in inputs[node]:
            if source not in entered:
                visit(source)
        depths[node] = max((depths[source] + 1 for source in inputs[node] if source in depths), default=0)

    for node in inputs:
        if node not in entered:
            visit(node)
    return depths


def _path(source: Node, lanes: Sequence[tuple[int, int]], target: Node) -> str:
    """Return an SVG path that bends only between columns, and crosses each column in its lane."""
    x, y = source.x + NODE_WIDTH, source.y + NODE_HEIGHT // 2
    path, is_forward = f"M{x} {y}", source.x < target.x
    for left, lane_y in lanes:
        entry, leaving = (left, left + NODE_WIDTH) if is_forward else (left + NODE_WIDTH, left)
        path += f"{_bend(x, y, entry, lane_y)}H{leaving}"
        x, y = leaving, lane_y
    return path + _bend(x, y, target.x, target.y + NODE_HEIGHT // 2)


def _bend(x1: int, y1: int, x2: int, y2: int) -> str:
    """Curve between two columns, or turn around beside one."""
    if x1 != x2:
        return f"C{x1 + 20} {y1} {x2 - 24} {y2} {x2} {y2}"
    is_left_side = (x1 - _MARGIN) % _COLUMN_WIDTH == 0
    beside = x1 - _MARGIN if is_left_side else x1 + _MARGIN
    return f"C{beside} {y1} {beside} {y2} {x2} {y2}"
