"""Converts chunks of text to UTF-8 according to their byte order mark. This module performs no I/O."""

from __future__ import annotations

from codecs import IncrementalDecoder, getincrementaldecoder

from streamkeep_common.text_files import UTF8, is_part_of_mark, mark_of

_HALVES = "surrogatepass"
"""The codec error handler that lets an unpaired UTF-16 surrogate through.

The JSON parser can then report the invalid character with its line number.
"""


class TextInput:
    """Strips a byte order mark from the input, and converts UTF-16 to UTF-8.

    If it does either, `note` is set to a message for the user. Input without a byte order mark is left
    unchanged, whether or not it is text.
    """

    def __init__(self) -> None:
        self.note = ""
        self._beginning: bytes | None = b""
        """The input's first bytes while they could still be part of a byte order mark, and None afterwards.
        """
        self._decoder: IncrementalDecoder | None = None

    def feed(self, chunk: bytes) -> bytes:
        if self._beginning is not None:
            chunk = self._beginning + chunk
            self._beginning = chunk if is_part_of_mark(chunk) else None
            chunk = b"" if self._beginning is not None else self._without_mark(chunk)
        return chunk if self._decoder is None else self._decoder.decode(chunk).encode(errors=_HALVES)

    def end(self) -> bytes:
        """Return the bytes left over at the end of the input: an incomplete byte order mark or character."""
        held = self._beginning or b""
        return held if self._decoder is None else self._decoder.getstate()[0]

    def _without_mark(self, chunk: bytes) -> bytes:
        mark, encoding = mark_of(chunk)
        if encoding != UTF8:
            self._decoder = getincrementaldecoder(encoding)(_HALVES)
            self.note = "the input is UTF-16 and is converted to UTF-8"
        elif mark:
            self.note = "the input begins with a byte order mark, which is dropped"
        return chunk[len(mark) :]
