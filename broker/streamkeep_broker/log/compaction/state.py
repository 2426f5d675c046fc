"""What an open log keeps in memory for its cleaner."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field


@dataclass(slots=True)
class CleaningState:
    """None of it survives a restart."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held during a pass, and by others who read segment files by name, which a pass gives new content."""
    is_swapping: bool = False
    """Segments are being replaced, so retention must leave them alone."""
    may_have_tombstones: bool = True
    """In the clean part of the log. Assumed until a pass has looked."""
    cleaned_at_ms: int | None = None
    """When the last pass began, or else when the cleaner first saw the log."""
