"""Notices: a connector's warnings that stay in its status until they are resolved or dismissed."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)

MAX_NOTICES = 1_000
_MAX_SUBJECT = 300
_MAX_TEXT = 2_000


class NoticeStore(Protocol):
    async def read(self) -> dict[str, str]:
        """Return the text of each notice by its subject, including those that were dismissed."""

    async def write(self, subject: str, text: str | None) -> None:
        """Durably replace a notice, or delete it if `text` is None."""


class Notices:
    """Posts and withdraws one connector's notices. Without a store, they are only logged."""

    def __init__(
        self, name: str = "connector", store: NoticeStore | None = None, redact: Callable[[str], str] = str
    ) -> None:
        self._name = name
        self._store = store
        self._redact = redact
        self._texts: dict[str, str] | None = None

    async def post(self, subject: str, text: str, *, is_new: bool = False) -> None:
        """Log a warning, and store it under `subject`, a short name by which the user can dismiss it.

        Posting the same text again does nothing, so a dismissed notice stays dismissed, unless `is_new` says
        that the cause has occurred again. Post before committing an offset that forgets the cause.
        """
        texts, subject, text = await self._known(), self._shown(subject), self._shown(text, _MAX_TEXT)
        if texts.get(subject) == text and not is_new:
            return
        _logger.warning("%s: %s", self._name, text)
        if subject not in texts and len(texts) >= MAX_NOTICES:
            subject, text = "more", f"there are too many notices, so see the log. The latest is: {text}"
        if self._store:
            await self._store.write(subject, text)
        texts[subject] = text

    async def withdraw(self, subject: str) -> None:
        """Remove the notice with this subject, if there is one."""
        texts, subject = await self._known(), self._shown(subject)
        if subject in texts and self._store:
            await self._store.write(subject, None)
        texts.pop(subject, None)

    async def subjects(self) -> list[str]:
        """Return the subjects of the notices that have not been withdrawn."""
        return list(await self._known())

    def _shown(self, text: str, limit: int = _MAX_SUBJECT) -> str:
        return self._redact(text).encode(errors="backslashreplace").decode()[:limit]

    async def _known(self) -> dict[str, str]:
        if self._texts is None:
            stored = await self._store.read() if self._store else {}
            if self._texts is None:  # Another part of the source may have read them meanwhile.
                self._texts = stored
        return self._texts
