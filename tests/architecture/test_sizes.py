"""Functions stay short, and every module says what it is for."""

from __future__ import annotations

import ast

from tests.support.source import functions, modules, modules_around

MAX_FUNCTION_LINES = 40


def body_lines(function: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    """The signature and the docstring do not count, so that neither is shortened to fit."""
    body = function.body[1:] if ast.get_docstring(function) else function.body
    return function.end_lineno - body[0].lineno + 1 if body else 0


def test_a_function_fits_on_a_screen() -> None:
    lines = {
        f"{module.name}:{node.lineno} {node.name}": body_lines(node)
        for module in [*modules(), *modules_around()]
        for node in functions(module.tree)
    }
    assert {name: size for name, size in lines.items() if size > MAX_FUNCTION_LINES} == {}


def test_a_file_says_what_it_owns() -> None:
    assert [
        module.name for module in modules() if module.tree.body and not ast.get_docstring(module.tree)
    ] == []
