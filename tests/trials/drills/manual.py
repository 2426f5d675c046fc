"""Reads procedures and commands from a checkout's documents, and advice from what commands print."""

import re
import shlex
from itertools import pairwise

RUNBOOK = "deploy/RUNBOOK.md"
BACKUP = "docs/guides/backup.md"
TIERING = "docs/guides/tiered-storage.md"
DISASTER = "docs/operations/disaster-recovery.md"
REBALANCING = "docs/operations/rebalancing.md"
UPGRADING = "docs/operations/upgrading.md"

SITES = {"a": "east", "b": "west"}
"""The drills' names for the documents' contexts."""

ONLY_LOOK = {
    *("check", "describe", "dump", "explain", "features", "find-hanging", "health", "inventory", "lag"),
    *("list", "reassignments", "show", "status", "verify", "dead"),
}
"""The verbs of commands that change nothing."""
HANDLE_DATA = {"backup", "broker", "cluster", "coordinator", "log", "mirror", "partition", "quorum", "tier"}
"""The nouns whose other verbs, including future ones, count as moving or recovering data."""

_FENCED = re.compile(r"^ *```\w*[^\n]*\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
_QUOTED = re.compile(r"`(streamctl [^`]+)`")
_UNQUOTED = re.compile(r"(?:^ *|: |/)(streamctl [^`#\n]+)", re.MULTILINE)
_ANYWHERE = re.compile(r"\bstreamctl(?: --?[\w-]+(?:[ =]\S+)?)*\s+([a-z]+)\s+([a-z][a-z-]*)")
_TITLE = re.compile(r"^#+ (.+)$|(?<=\n\n)\*\*([^*.]+)\*\*(?=:| is )", re.MULTILINE)
_PLACEHOLDER = re.compile(r"[A-Z][A-Z:-]*(\.\.\.)?|\.\.\.")


def commands_in(text):
    """Return the arguments of each `streamctl` command in a document or a message, in order."""
    found = sorted(
        (each.start(), each[1]) for pattern in (_QUOTED, _UNQUOTED) for each in pattern.finditer(text)
    )
    commands = []
    for _, line in found:
        try:
            commands.append(shlex.split(re.split(r" [>|] |(?<!\.)\.(?: |$)", line)[0])[1:])
        except ValueError:  # An apostrophe: prose that begins with the program's name.
            continue
    return commands


def changes_something(words):
    return len(words) > 1 and words[1] not in ONLY_LOOK and not words[1].startswith("-")


def advice_in(message):
    """Return the commands of a message that change something, and can be typed as they stand."""
    return [
        words
        for words in commands_in(message)
        if changes_something(words)
        and "--dry-run" not in words
        and not any(map(_PLACEHOLDER.fullmatch, words))
    ]


def sections_in(page):
    """Yield the title and text of each section, without its tables, whose rows only refer to procedures.

    A section begins at a heading, or at a paragraph's bold title.
    """
    text = _FENCED.sub(lambda block: re.sub(r"(?m)^#.*$", "", block[0]), page)
    text = re.sub(r"(?m)^ *\|.*$", "", text)
    for title, following in pairwise([*_TITLE.finditer(text), None]):
        yield title[1] or title[2], text[title.end() : following and following.start()]


def procedures_in(page):
    """Return the titles of the sections that have the reader move or recover data."""
    return {
        title
        for title, text in sections_in(page)
        for words in _ANYWHERE.findall(text)
        if changes_something(words) and words[0] in HANDLE_DATA
    }


class Manual:
    def __init__(self, checkout):
        self._checkout = checkout

    def page(self, path):
        return (self._checkout / path).read_text()

    def command(self, path, beginning, values=None):
        """Return the page's shortest command that has the words of `beginning`, with `values` in place of the
        words that are their keys."""
        wanted, text = set(beginning.split()), self.page(path)
        noun, verb, *_ = beginning.split()
        # Prose may leave out the program's name.
        for each in (text, text.replace(f"`{noun} ", f"`streamctl {noun} ")):
            commands = [words for words in commands_in(each) if words[:2] == [noun, verb]]
            if found := [words for words in commands if wanted <= set(words) and "--dry-run" not in words]:
                break
        else:
            raise LookupError(f"{path} no longer has the command `streamctl {beginning}`")
        words = []
        values = values or {}
        for word in min(found, key=lambda words: (len(values.keys() - set(words)), len(words))):
            value = SITES.get(word, word) if words[-1:] == ["--context"] else values.get(word, word)
            words += value if isinstance(value, list) else [str(value)]
        return words
