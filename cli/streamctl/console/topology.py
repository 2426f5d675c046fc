"""Lays out the topology of a Streams application as a diagram that flows from left to right.

The nodes and edges are parsed from the Mermaid flowchart that each application stores in the cluster. This
module performs no I/O.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

NODE_WIDTH, NODE_HEIGHT = 168, 56
_COLUMN_WIDTH, _ROW_HEIGHT, _MARGIN = 196, 80, 8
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


def draw(mermaid: str) -> Drawing | None:
    """Lay out a flowchart. Returns None if it has no nodes, or too many to draw."""
    lines = [line.strip() for line in mermaid.splitlines()]
    labels = {found[1]: (_KINDS[found[2]], found[3]) for found in map(_NODE.fullmatch, lines) if found}
    if not 0 < len(labels) <= MAX_NODES:
        return None
    arrows = {(found[1], found[3]): found[2] for found in map(_EDGE.fullmatch, lines) if found}
    arrows = {ends: arrow for ends, arrow in arrows.items() if labels.keys() >= set(ends)}
    inputs = {node: [source for source, target in arrows if target == node] for node in labels}
    columns: dict[int, list[str]] = defaultdict(list)
    for node, depth in _depths(inputs).items():
        columns[depth].append(node)
    rows = max(map(len, columns.values()))
    nodes = {}
    for depth, column in columns.items():
        for row, node in enumerate(column):
            kind, label = labels[node]
            y = _MARGIN + round((row + (rows - len(column)) / 2) * _ROW_HEIGHT)
            name = label.partition(" (")[0] if kind == "topic" else label
            nodes[node] = Node(kind, name, _MARGIN + depth * _COLUMN_WIDTH, y)
    edges = [
        Edge(_curve(nodes[source], nodes[target]), arrow != "-->")
        for (source, target), arrow in arrows.items()
    ]
    width = max(node.x for node in nodes.values()) + NODE_WIDTH + _MARGIN
    return Drawing(list(nodes.values()), edges, width, (rows - 1) * _ROW_HEIGHT + NODE_HEIGHT + 2 * _MARGIN)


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


def _curve(source: Node, target: Node) -> str:
    x1, y1, x2, y2 = source.x + NODE_WIDTH, source.y + NODE_HEIGHT // 2, target.x, target.y + NODE_HEIGHT // 2
    return f"M{x1} {y1}C{x1 + 20} {y1} {x2 - 24} {y2} {x2 - 2} {y2}"
