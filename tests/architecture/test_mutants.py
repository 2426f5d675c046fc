"""The simulator's mutants still apply to the source. `make mutants` takes too long to run on every change.

A mutant reaches into private code, so a rename can leave it patching something that nobody calls, or failing
on a name that is gone. These tests apply each mutant and inspect it, without running a simulation.
"""

import ast
import inspect
import re
import sys
from functools import cache
from unittest.mock import AsyncMock, patch

import pytest

from tests.simulator.mutants import MUTANTS
from tests.support.source import modules, modules_around

each_mutant = pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)


def replacements(mutant):
    """Apply the mutant; return (owner, name, original, replacement) for each attribute that it patches.

    Raises AttributeError if one of them does not exist.
    """
    patcher_type = type(patch.object(sys, "argv"))
    enter, found = patcher_type.__enter__, []

    def record(patcher):
        replacement = enter(patcher)
        found.append((patcher.target, patcher.attribute, patcher.temp_original, replacement))
        return replacement

    with patch.object(patcher_type, "__enter__", record), mutant.break_it():
        return list(found)


@cache
def source_text():
    """The product and the simulator, without the mutants."""
    simulator = [
        each for each in modules_around() if re.match(r"tests/simulator/(?!.*mutants\.py)", each.name)
    ]
    return "\n".join(module.text for module in [*modules(), *simulator])


@cache
def class_source(owner):
    return "".join(inspect.getsource(base) for base in owner.__mro__ if base.__module__ != "builtins")


def is_used(owner, name):
    if inspect.isclass(owner):
        return name.startswith("__") or re.search(rf"\.{name}\b", source_text())
    is_called_inside = re.search(rf"(?<!def )\b{name}\(", inspect.getsource(owner))
    return is_called_inside or f"{owner.__name__.rpartition('.')[2]}.{name}(" in source_text()


def accepts_the_same_arguments(original, replacement):
    if isinstance(replacement, AsyncMock):  # Python 3.11.2 cannot find its signature.
        replacement = replacement.__call__
    parameters = inspect.signature(original).parameters.values()
    positional = [None for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]
    named = {each.name: None for each in parameters if each.kind is each.KEYWORD_ONLY}
    try:
        inspect.signature(replacement).bind(*positional, **named)
    except TypeError:
        return False
    return True


@each_mutant
def test_a_mutant_replaces_code_that_is_in_use(mutant):
    for owner, name, original, replacement in replacements(mutant):
        assert is_used(owner, name), f"nothing uses {owner.__name__}.{name}"
        if inspect.isfunction(original):
            assert accepts_the_same_arguments(original, replacement), f"the parameters of {name} changed"


@each_mutant
def test_a_mutated_method_uses_only_attributes_that_its_class_has(mutant):
    for owner, _, _, replacement in replacements(mutant):
        if inspect.isclass(owner) and inspect.isfunction(replacement):
            used = set(re.findall(r"\bself\.(\w+)", inspect.getsource(replacement)))
            known = {*dir(owner), *re.findall(r"\bself\.(\w+)", class_source(owner))}
            assert used <= known, f"{owner.__name__} has no {used - known}"


def words_in_functions(tree):
    """Yield each attribute, keyword and text that the module's functions use, with its line."""
    for function in tree.body:
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        if function.name in ("main", "hunt", "in_the_chaos_of_the_core"):  # They run mutants.
            continue
        nodes = list(ast.walk(function))
        docstrings = [node.value for node in nodes if isinstance(node, ast.Expr)]
        for node in nodes:
            if isinstance(node, ast.Attribute):
                yield node.lineno, node.attr
            elif isinstance(node, ast.keyword) and node.arg:
                yield node.lineno, node.arg
            elif isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings:
                yield node.lineno, node.value


def test_every_name_and_text_that_a_mutant_relies_on_is_in_the_source():
    """A file name's ending, such as ".log.cleaned", may be in the source one suffix at a time."""
    identifiers = set(re.findall(r"\w+", source_text())) | {"return_value"}
    missing = [
        f"{module.name}:{line} {word}"
        for module in modules_around()
        if re.fullmatch(r"tests/simulator/(.*/)?mutants\.py", module.name)
        for line, word in words_in_functions(module.tree)
        if word not in (identifiers if word.isidentifier() else source_text())
        and not all(f'"{suffix}"' in source_text() for suffix in re.findall(r"\.\w+", word) or [word])
    ]
    assert missing == []
