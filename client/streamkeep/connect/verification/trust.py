"""Decides whether connector settings read from the control topic are safe to use on an operator's machine.

Anyone who can write to that topic controls those settings. The settings must therefore not be able to load
code on that machine, or to send the operator's secrets to a host that an attacker chose.
"""

from __future__ import annotations

import re

from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.settings.plugins import installed
from streamkeep.connect.settings.secrets import has_reference
from streamkeep.connect.settings.transforms import BUILT_IN

_ADDRESS_SETTINGS = {"postgres": "dsn", "sql": "url"}
_ONE_REFERENCE = re.compile(r"\$\{\w+:[^}]*\}")


def is_harmless(definition: Definition) -> bool:
    """Return whether `streamctl connect verify` may safely use a connector definition from the cluster on
    this machine.

    A safe definition names only an installed connector and built-in transforms, and cannot send local secrets
    to a host of its choice. This does not make it safe to run: a `tap` connector passes, although it would
    start a program.
    """
    # The database address must consist of a single reference such as `${env:URL}`, and no other setting may
    # contain a reference.
    given = definition.transform
    transforms = [given] if isinstance(given, str | dict) else given
    kinds = [each if isinstance(each, str) else str(each.get("type")) for each in transforms]
    config = dict(definition.config)
    if definition.connector in _ADDRESS_SETTINGS and not _ONE_REFERENCE.fullmatch(
        str(config.pop(_ADDRESS_SETTINGS[definition.connector], ""))
    ):
        return False
    return definition.connector in installed() and set(kinds) <= BUILT_IN.keys() and not has_reference(config)
