"""Refuses a deployment whose results would differ from a fresh run's, until its user accepts that. No I/O.

A token stands for certain changes to one recorded state. Accepting them changes that state, so a token that
stays in a script or a manifest accepts nothing later. Only a `Change.lasting_token` does.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from hashlib import sha256

import msgspec

from streamkeep.streams.errors import Refusal
from streamkeep.streams.topology.about import About
from streamkeep.streams.topology.changes import Change


def token_for(*facts: object) -> str:
    return sha256(msgspec.json.encode(facts)).hexdigest()[:8]


def how_to_accept(token: str) -> str:
    return f'start once with `--accept {token}`, or with run(accept="{token}")'


def ask_consent(
    app: str, stored: About, changes: Iterable[Change], accepted: Container[str]
) -> tuple[list[Refusal], str]:
    """Return the refusals of the changes that lack consent, and what `About.accepted` becomes."""
    changes = (each for each in changes if not (each.lasting_token and each.lasting_token in accepted))
    asked = [(each, each.inexact) for each in changes if each.inexact is not None and not each.is_expected]
    if not asked:
        return [], stored.accepted
    texts = sorted(change.text for change, _ in asked)
    token = token_for(app, stored.fingerprint, stored.code, stored.accepted, texts)
    reset = f"To compute the results again from the inputs, run `streamctl streams reset {app}`"
    refusals = [
        Refusal(
            change.text,
            f"{change.remedy or reset}. To go on without that, {how_to_accept(token)}.",
            step.declared_at,
        )
        for change, step in asked
    ]
    return [] if token in accepted else refusals, token
