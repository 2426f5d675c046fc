"""Hashes the user's functions and types, to tell whether a program has changed without calling them.

The hash covers their code, and the functions, classes and constants that they name. It leaves out comments,
line numbers, libraries' code, and the contents of mutable objects, which may be caches or outside data. The
statements that assign such an object stand for it.
"""

from __future__ import annotations

import ast
import dis
import inspect
import re
import sys
import sysconfig
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from hashlib import sha256
from operator import attrgetter, itemgetter
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, get_args

BYTECODE = f"{sys.implementation.name}-{sys.version_info.major}.{sys.version_info.minor}"
"""Digests are comparable only if this is equal."""

_CONSTANTS = (type(None), int, float, str, bytes, Decimal, date, time, timedelta, range, slice, Enum)
_LIBRARIES = tuple(sysconfig.get_path(each) for each in ("stdlib", "purelib", "platlib"))
_ADDRESS = re.compile(r" at 0x[0-9a-fA-F]+")
_OBTAINING = (ast.Call, ast.Subscript, ast.Attribute, ast.JoinedStr)


def code_digest(parts: Iterable[object], *, with_obtained: bool = True) -> str:
    """Return a hash that is the same in every process of one program.

    A program may obtain a constant as it starts, such as the time or its host's name. Without
    `with_obtained`, the statements that assign such a constant stand for it too.
    """
    digest, walk = sha256(), _Walk(with_obtained=with_obtained)
    waiting, seen = [(each, False) for each in parts], {}
    while waiting:
        part, is_named = waiting.pop()
        if isinstance(part, (*_CONSTANTS, re.Pattern, attrgetter, itemgetter)):
            digest.update(_ADDRESS.sub("", ascii(part)).encode() + b"\0")
        elif isinstance(part, tuple) or id(part) not in seen:
            seen[id(part)] = part
            if not is_named:
                walk.adopt(part)
            is_named |= isinstance(part, FunctionType | type) and walk.is_own(part.__module__)
            waiting += [(each, is_named) for each in walk.parts_of(part)]
    return digest.hexdigest()[:10]


class _Walk:
    """Takes objects apart, as far as they belong to the program."""

    def __init__(self, *, with_obtained: bool) -> None:
        self._with_obtained = with_obtained
        self._packages = {"__main__"}
        self._assignments = cache(_assignments)

    def adopt(self, part: object) -> None:
        """Count the package of a given function or class as the program's, even if it is installed."""
        if isinstance(part, FunctionType | type):
            self._packages.add(str(part.__module__).partition(".")[0])

    def is_own(self, module: str) -> bool:
        package = str(module).partition(".")[0]
        if package in sys.stdlib_module_names or package in ("streamkeep", "streamkeep_common"):
            return False
        path = getattr(sys.modules.get(module), "__file__", None) or ""
        return package in self._packages or not path.startswith(_LIBRARIES)

    def parts_of(self, part: Any) -> Iterable[object]:
        match part:
            case tuple() | frozenset():
                return [len(part), *(part if isinstance(part, tuple) else sorted(part, key=repr))]
            case CodeType():
                return [part.co_code, part.co_names, part.co_consts]
            case FunctionType():
                return self._parts_of_function(part)
            case MethodType():
                return [part.__func__, part.__self__]
            case partial():
                return [part.func, part.args, *part.keywords.items()]
            case _:
                return self._parts_of_object(part)

    def _parts_of_object(self, part: Any) -> Iterator[object]:
        if isinstance(part, property):
            yield part.fget
        elif not isinstance(part, type) and self.is_own(type(part).__module__):
            yield from (type(part), *getattr(part, "__dict__", {}).items())
        elif isinstance(part, type) and self.is_own(part.__module__):
            yield part.__bases__
            for name, member in vars(part).items():
                if not name.startswith("_") or isinstance(member, FunctionType | staticmethod | classmethod):
                    yield name, member
        else:
            yield from (*get_args(part), inspect.getattr_static(part, "__wrapped__", None))
            if isinstance(part, staticmethod | classmethod):
                yield part.__func__
            elif isinstance(part, type) or inspect.isroutine(part):
                yield getattr(part, "__name__", None)

    def _parts_of_function(self, function: FunctionType) -> Iterator[object]:
        code, variables = function.__code__, {}
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            with suppress(ValueError):  # The variable has no value yet.
                variables[name] = cell.cell_contents
        if not self.is_own(module := function.__globals__.get("__name__", "")):
            yield from (function.__name__, *filter(callable, variables.values()))
            return
        yield from (code, function.__defaults__, *(function.__kwdefaults__ or {}).items())
        instructions = list(_instructions(code))
        used = (it.argval for it in instructions if it.opname == "LOAD_GLOBAL")
        variables |= {name: function.__globals__.get(name) for name in used}
        assigned = {it.argval for it in instructions if it.opname in ("STORE_GLOBAL", "STORE_DEREF")}
        attributes = {it.argval for it in instructions if it.opname in ("LOAD_ATTR", "LOAD_METHOD")}
        for name in sorted(variables.keys() - assigned):
            yield from self._parts_of_variable(module, name, variables[name], attributes)

    def _parts_of_variable(
        self, module: str, name: str, value: object, attributes: Collection[str]
    ) -> Iterator[object]:
        is_module = isinstance(value, ModuleType) and self.is_own(value.__name__)
        is_object = self.is_own(type(value).__module__) and not isinstance(value, (type, tuple, *_CONSTANTS))
        is_constant = isinstance(value, _CONSTANTS)
        is_obtained = (is_object or is_constant) and self._is_obtained(module, name, value)
        if not (is_constant and is_obtained):
            yield type(value) if is_object else value
        if is_module or is_object:  # An object's other attributes may be a connection's or a cache's state.
            members = getattr(value, "__dict__", {})
            home = members.get("__name__", module)
            for each in sorted(members.keys() & attributes):
                if not (is_obtained and isinstance(members[each], _CONSTANTS)):
                    yield from self._parts_of_variable(home, each, members[each], {*attributes} - {each})
        if is_object or is_obtained or isinstance(value, dict | list | set):
            yield from self._assigned(module, name, value)

    def _is_obtained(self, module: str, name: str, value: object) -> bool:
        """Return whether a variable's value is left out, because it may differ at each start."""
        expressions = () if self._with_obtained else self._assigned(module, name, value)
        return any(isinstance(it, _OBTAINING) for each in expressions for it in ast.walk(ast.parse(each)))

    def _assigned(self, module: str, name: str, value: object) -> list[str]:
        # The name may have been imported from another of the program's modules.
        holders = (it for it, found in sys.modules.copy().items() if _has(found, name, value))
        modules = {module, *filter(self.is_own, holders)}
        return sorted({it for each in modules for it in self._assignments(each).get(name, ())})


def _has(module: object, name: str, value: object) -> bool:
    return type(module) is ModuleType and name in vars(module) and vars(module)[name] is value


def _instructions(code: CodeType) -> Iterator[dis.Instruction]:
    yield from dis.get_instructions(code)
    for inner in (each for each in code.co_consts if isinstance(each, CodeType)):
        yield from _instructions(inner)


def _assignments(module: str) -> dict[str, list[str]]:
    """Return the expressions that a module assigns to each name, or nothing if it has no source."""
    found: dict[str, list[str]] = {}
    with suppress(KeyError, OSError, TypeError, SyntaxError):
        for node in ast.walk(ast.parse(inspect.getsource(sys.modules[module]))):
            if isinstance(node, ast.Assign | ast.AnnAssign) and node.value is not None:
                for target in node.targets if isinstance(node, ast.Assign) else [node.target]:
                    found.setdefault(ast.unparse(target), []).append(ast.unparse(node.value))
    return found
