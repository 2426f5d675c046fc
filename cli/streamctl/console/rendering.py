"""Sets up the console's Jinja templates, which escape HTML and control characters in every value."""

from __future__ import annotations

import re
import shlex
from datetime import UTC, datetime, timedelta

from jinja2 import Environment, PackageLoader, StrictUndefined
from markupsafe import Markup

from streamctl.console.charts import SPANS_S
from streamctl.console.codecs import TITLES
from streamctl.console.listing import MISSING, group_url, rate_text, state, topic_url, url
from streamctl.escaping import escape_text
from streamctl.text import seconds_text, size_text

_EPOCH = datetime.fromtimestamp(0, UTC)
_FIRST_WORD = re.compile(r"[a-z']+[,;.]?(\s|$)")


def plural(number: int, noun: str) -> str:
    """Return a count with its noun, such as `1 topic` or `1,200 topics`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def sentence(text: str) -> str:
    """Turn one of streamctl's messages into a sentence, by capitalizing it and adding a final period.

    A message that starts with a name, such as `orders:0` or `retention_ms`, keeps its spelling.
    """
    opening = text[:1].upper() if _FIRST_WORD.match(text) else text[:1]
    return opening + text[1:] + ("" if text.endswith((".", "?")) or "\n" in text else ".")


def code_parts(text: str) -> list[str]:
    """Split a message so that every second part is what it had in backticks."""
    return re.split(r"`([^`]+)`", text)


def command(*words: object) -> str:
    """Return a streamctl command line, quoted for a shell."""
    return shlex.join(["streamctl", *map(str, words)])


def time_text(timestamp_ms: int) -> str:
    """Format a timestamp in UTC, or as a number of milliseconds if it is beyond the year 9999."""
    try:
        moment = _EPOCH + timedelta(milliseconds=timestamp_ms)
    except OverflowError:
        return f"{timestamp_ms} ms"
    return moment.replace(tzinfo=None).isoformat(" ", "milliseconds")


def number_text(number: int | None) -> str:
    return MISSING.text if number is None else f"{number:,}"


def _visible(value: object) -> object:
    return escape_text(value) if isinstance(value, str) and not isinstance(value, Markup) else value


def environment(root: str = "") -> Environment:
    """Return the templates. They start each URL with `root`, the path under which the console is served."""
    templates = Environment(
        loader=PackageLoader("streamctl.console"),
        autoescape=True,
        finalize=_visible,
        undefined=StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        auto_reload=False,
    )
    templates.filters.update(
        code_parts=code_parts,
        number=number_text,
        plural=plural,
        rate=rate_text,
        seconds=seconds_text,
        sentence=sentence,
        size=size_text,
        state=state,
        time=time_text,
    )
    templates.globals.update(
        command=command,
        group_url=group_url,
        topic_url=topic_url,
        url=url,
        spans=SPANS_S,
        codecs=TITLES,
        root=root,
    )
    return templates
