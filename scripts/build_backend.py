"""The build backend: hatchling, which also gets mypyc for a wheel if the converter can be compiled.

A dependency of the build hook would be installed for editable builds too, and where there is no compiler.
"""

from __future__ import annotations

from typing import Any

import compile_rows
from hatchling import build
from hatchling.build import *  # noqa: F403 (the hooks of PEP 517 and PEP 660)


def get_requires_for_build_wheel(config_settings: dict[str, Any] | None = None) -> list[str]:
    for_compiling = [] if compile_rows.obstacle() else compile_rows.REQUIREMENTS
    return [*build.get_requires_for_build_wheel(config_settings), *for_compiling]
