"""Finds out whether a statement orders or compares the values of a text column. Nothing here executes it.

Columns are followed by name through aliases and subqueries. In doubt the answer is yes, because a needless
warning costs less than a missing one.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any

import duckdb

from streamctl.sql.conditions import Node, nodes_of, parse_tree

_EQUALITY = re.compile(r"COMPARE_(EQUAL|NOTEQUAL|IN|NOT_IN|(NOT_)?DISTINCT_FROM)")
_ORDERING_FUNCTION = re.compile(
    r"(list_|array_)?(min|max|median|(reverse_)?sort|grade_up)|arg_?m(in|ax).*|m(in|ax)_by|.*quantile.*"
    r"|greatest|least"
)
_BY_SECOND_ARGUMENT = re.compile(r"arg_?m(in|ax).*|m(in|ax)_by")
_KEEPS_TEXT = re.compile(
    r"[lr]?trim|lower|upper|replace|nullif|ifnull|if|concat|\|\||first(_value)?|last(_value)?|nth_value|lag|lead"
    r"|any_value|arbitrary|mode|unnest|list|array_agg|list_value|row|struct_pack|(list|array|struct)_extract"
    r"|(row_|array_)?to_json|(list|array)_(transform|filter|slice|distinct|reverse|concat)|flatten"
    r"|(list|array)_(append|prepend|(push|pop)_.*|first|last|any_value|mode|cat|apply|resize|reduce|select|where|zip)"
    r"|apply|filter|reduce|approx_top_k|map(_(values|entries|extract.*|concat|from_entries))?|element_at"
    r"|struct_(insert|update|concat|values)"
)
"""The functions whose result is still the text of their argument, for the purpose of comparing it."""
_QUERY_START = re.compile(rb"(?i)(select|from|with)\b")
_EXTRACTS = ("->>", "json_extract_string", "struct_extract")


class TextUses:
    """The uses of one text column, or member of a struct, in the statements of a session. With `is_code`,
    tests of equality do not count. A member of the same name in one of the `other_columns` is another one.
    """

    def __init__(self, name: str, *, is_code: bool, other_columns: Collection[str] = ()) -> None:
        self._other_columns = {each.lower() for each in other_columns}
        self._names = {name.lower()}
        """The column's name, and the aliases that it has been given."""
        self._is_code = is_code

    def is_compared(self, database: duckdb.DuckDBPyConnection, sql: str) -> bool:
        """Return whether the statement orders or compares the column's text."""
        try:
            if (tree := parse_tree(database, query_of(sql)))["error"]:
                return self.is_mentioned(sql)
            nodes = list(nodes_of(tree))
            self.names_in(nodes)
            return any(self._has_text(each) for node in nodes for each in self._compared_by(node))
        except RecursionError:
            return self.is_mentioned(sql)

    def is_compared_with_string(self, database: duckdb.DuckDBPyConnection, sql: str) -> bool:
        """Return whether the statement compares the column with a string that has no cast."""
        try:
            nodes = list(nodes_of(parse_tree(database, query_of(sql))))
            self.names_in(nodes)
            compared = (operands_of(it) for it in nodes if str(it.get("type")).startswith("COMPARE_"))
            return any(any(map(_is_string, each)) and any(map(self._has_text, each)) for each in compared)
        except RecursionError:
            return self.is_mentioned(sql)

    def names_in(self, nodes: list[Node]) -> set[str]:
        """Return the column's name, and the aliases that these nodes and earlier statements give it."""
        while self._add_aliases(nodes):
            pass
        return self._names

    def is_mentioned(self, sql: str) -> bool:
        return any(re.search(rf"(?<!\w){re.escape(name)}(?!\w)", sql, re.IGNORECASE) for name in self._names)

    def _add_aliases(self, nodes: list[Node]) -> bool:
        """Note the further names under which the text appears, and return whether there were any."""
        before = len(self._names)
        for node in nodes:
            if "class" in node and node.get("alias") and self._has_text(node):
                self._names.add(node["alias"].lower())
            renamed = node.get("column_name_alias") or node.get("aliases") or []
            if renamed and (query := node.get("query_node") or (node.get("subquery") or {}).get("node")):
                renamed = self._names_with_text(renamed, query)
            if node.get("type") == "SET_OPERATION_NODE":
                heads = next(_select_lists(node), [])
                renamed = self._names_with_text(list(map(_output_name, heads)), node)
            if str(node.get("function_name")).lower().startswith(("list_", "array_")):
                renamed = self._item_names(operands_of(node))
            if node.get("type") == "TABLE_FUNCTION":
                function = node["function"]
                has_text = any(map(self._has_text, operands_of(function)))
                renamed = [*renamed, function.get("function_name", "")] if has_text else []
            renames = [it["value"] for it in node.get("rename_list", ()) if self.is_mentioned(str(it["key"]))]
            renamed = [*renamed, *renames, *node.get("unpivot_names", ())]
            self._names.update(name.lower() for name in renamed if name)
        return len(self._names) > before

    def _names_with_text(self, names: list[str], query: Node) -> list[str]:
        """Return those of the names of a query's columns under which the text may appear."""
        source = query.get("from_table") or {}
        lists = source["values"] if source.get("type") == "EXPRESSION_LIST" else list(_select_lists(query))
        places = {at for items in lists for at, each in enumerate(items) if self._has_text(each)}
        may_shift = any(
            each.get("class") == "STAR" or str(each.get("function_name")).lower() == "unnest"
            for each in nodes_of(lists)
        )
        return [name for at, name in enumerate(names) if at in places or not lists or (places and may_shift)]

    def _item_names(self, operands: list[Node]) -> list[str]:
        """Return the parameters of a list function's lambda, if the list may hold the column's text."""
        heads = [each["lhs"] for each in operands[1:] if each["class"] == "LAMBDA"]
        names = [name for each in nodes_of(heads) for name in each.get("column_names", ())]
        return names if names and self._has_text(operands[0]) else []

    def _compared_by(self, node: Node) -> Iterator[Node]:
        """Yield the expressions whose values a node of the syntax tree orders or compares."""
        kind = str(node.get("type"))
        if kind.startswith("COMPARE_") and not (self._is_code and _EQUALITY.fullmatch(kind)):
            operands = operands_of(node)
            # DuckDB converts the text if the other side is a number or a time.
            if not any(map(_is_typed, operands)):
                yield from operands
        if node.get("class") == "SUBQUERY" and node.get("child"):
            yield from (node, node["child"])
        if _ORDERING_FUNCTION.fullmatch(name := node.get("function_name", "").lower()):
            yield from operands_of(node)[1 if _BY_SECOND_ARGUMENT.fullmatch(name) else 0 :]
        for order in (*node.get("orders", ()), *node.get("arg_orders", ())):
            if order["expression"]["class"] != "STAR" or order["expression"].get("expr"):
                yield order["expression"]
        for modifier in node.get("modifiers", ()):
            for order in modifier.get("orders", ()):
                yield from _ordered_outputs(node, order["expression"])
        if node.get("show_type") == "SUMMARY":
            yield from outputs_of(node["query"]) if node.get("query") else [{"class": "STAR"}]
        if not self._is_code:
            yield from (
                {"class": "COLUMN_REF", "column_names": [each]} for each in node.get("using_columns", ())
            )

    def _has_text(self, expression: Node) -> bool:
        """Return whether an expression's value may be the column's text."""
        kind, name = expression.get("class"), expression.get("function_name", "").lower()
        if kind == "COLUMN_REF":
            *holders, last = map(str.lower, expression["column_names"])
            return last in self._names and self._other_columns.isdisjoint(holders[:1])
        if kind in ("STAR", "POSITIONAL_REFERENCE"):
            return True
        operands = operands_of(expression)
        if name in _EXTRACTS or expression.get("type") in ("ARRAY_EXTRACT", "STRUCT_EXTRACT"):
            member = str((operands[-1].get("literal") or {}).get("text", "")).rpartition(".")[2]
            is_own = self._other_columns.isdisjoint(map(str.lower, operands[0].get("column_names", ())[:1]))
            return (is_own and member.lower() in self._names) or (
                name != "->>" and self._has_text(operands[0])
            )
        return any(map(self._has_text, passed_on(expression)))


def passed_on(expression: Node) -> list[Node]:
    """Return the expressions whose values may be the result of this one, or parts of that result."""
    kind, name = expression.get("class"), expression.get("function_name", "").lower()
    if kind == "SUBQUERY":
        return outputs_of(expression["subquery"]["node"])
    if kind == "CASE":
        return [*(each["then_expr"] for each in expression["case_checks"]), expression["else_expr"]]
    keeps_text = (
        _KEEPS_TEXT.fullmatch(name)
        or _ORDERING_FUNCTION.fullmatch(name)
        or expression.get("type") in ("OPERATOR_COALESCE", "OPERATOR_TRY", "COLLATE")
        or (kind == "CAST" and not _is_typed(expression))
    )
    return operands_of(expression)[: 1 if _BY_SECOND_ARGUMENT.fullmatch(name) else None] if keeps_text else []


def _select_lists(query: Node) -> Iterator[list[Node]]:
    if "select_list" in query:
        yield query["select_list"]
    for branch in operands_of(query):
        yield from _select_lists(branch)


def query_of(sql: str) -> str:
    """Return the statement, or the query within a statement such as COPY or CREATE TABLE, if it has one."""
    if not re.match(r"(?i)(\s|--.*|/\*.*?\*/)*+(copy|create|insert|explain)\b", sql):
        return sql
    data, start, depth = sql.encode(), None, 0
    for at, _ in duckdb.tokenize(sql):
        if start is None:
            start = at if _QUERY_START.match(data, at) else None
        elif (depth := depth + {b"(": 1, b")": -1}.get(data[at : at + 1], 0)) < 0:
            return data[start:at].decode()
    return data[start or 0 :].decode()


def operands_of(node: Node) -> list[Node]:
    named = [node.get(each) for each in ("left", "right", "input", "lower", "upper", "child")]
    arguments = [each["expression"] for each in node.get("arguments", ())]
    return [*filter(None, named), *node.get("children", ()), *arguments]


def _is_string(expression: Node) -> bool:
    return bool((expression.get("literal") or {}).get("kind") == "STRING")


def _is_typed(expression: Node) -> bool:
    """Return whether an expression is evidently not text."""
    if expression.get("class") == "CAST":
        target = str((expression.get("type_expr") or {}).get("type_name", "")).upper()
        return target not in ("VARCHAR", "TEXT", "STRING", "CHAR", "BPCHAR")
    kind = (expression.get("literal") or {}).get("kind", "STRING")
    return expression.get("class") == "CONSTANT" and kind not in ("STRING", "NULL", "NULL_VALUE")


def outputs_of(query: Node) -> list[Any]:
    """Return the select list of a query, or those of all its branches."""
    return [each for items in _select_lists(query) for each in items]


def _output_name(expression: Node) -> str:
    return str(expression.get("alias") or expression.get("column_names", [""])[-1])


def _ordered_outputs(query: Node, order: Node) -> list[Node]:
    """Return the items of the select list that `ORDER BY ALL` or `ORDER BY 2` refers to."""
    if order["class"] == "STAR" and not order.get("expr"):
        return outputs_of(query)
    position = str((order.get("literal") or {}).get("text", ""))
    if order["class"] != "CONSTANT" or not position.isdigit():
        return []
    outputs = outputs_of(query)
    is_plain = "select_list" in query and all(each["class"] != "STAR" for each in outputs)
    return outputs[int(position) - 1 : int(position)] if is_plain else outputs
