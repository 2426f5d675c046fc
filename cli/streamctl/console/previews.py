"""Carries what a dialog showed through the browser, in its form's field `shown`. See `streamctl.previews`."""

from __future__ import annotations

from base64 import urlsafe_b64decode, urlsafe_b64encode

import msgspec

from streamctl.errors import CommandError, ExitCode
from streamctl.previews import Facts, Fingerprint, fingerprint, refuse_if_changed

_ADVICE = "reload the page, and open the dialog again"


def shown_field(facts: Facts, earlier: str = "") -> str:
    """Return the field's value. The second step of a dialog passes on the `earlier` one of the first step."""
    shown = fingerprint(facts) | (_decoded(earlier) if earlier else {})
    return urlsafe_b64encode(msgspec.json.encode(shown)).decode()


def check_shown(field: str, facts: Facts) -> None:
    """Raise CommandError unless a form's field says that its dialog showed exactly these facts."""
    refuse_if_changed(_decoded(field), facts, advice=_ADVICE)


def _decoded(field: str) -> Fingerprint:
    try:
        return msgspec.json.decode(urlsafe_b64decode(field), type=Fingerprint)
    except (ValueError, msgspec.DecodeError):
        raise CommandError(
            f"nothing was done, because this has not been previewed; {_ADVICE}", ExitCode.USAGE
        ) from None
