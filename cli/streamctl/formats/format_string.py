"""Compiles the kcat-style format strings of `consume -f`, such as `%k %s`, into batch formatters."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import repeat
from typing import Protocol, cast

from streamctl.escaping import escape_bytes
from streamctl.formats.record_types import record_type_of


class Columns(Protocol):
    """The columns of a batch that a format string reads. A record has the same index in each column."""

    @property
    def topic(self) -> str: ...

    @property
    def partition(self) -> int: ...

    @property
    def keys(self) -> Sequence[bytes | None] | None: ...

    @property
    def values(self) -> Sequence[bytes | None]: ...

    @property
    def offsets(self) -> Sequence[int]: ...

    @property
    def timestamps_ms(self) -> Sequence[int]: ...

    @property
    def headers(self) -> Mapping[int, Sequence[tuple[str, bytes]]]: ...


Column = Iterable[object]
Formatter = Callable[[Columns], bytes]


class FormatError(ValueError):
    """The format string contains an unknown token or escape."""


@dataclass(frozen=True, slots=True)
class Token:
    """A format string placeholder such as `%k`: which record field it prints, and in what format."""

    conversion: bytes
    column: Callable[[Columns], Column]
    meaning: str


def _filled(column: Sequence[bytes | None], null: bytes) -> Sequence[bytes]:
    return [null if item is None else item for item in column] if None in column else column  # type: ignore[return-value]


def _values(null: bytes) -> Callable[[Columns], Column]:
    return lambda batch: _filled(batch.values, null)


def _keys(null: bytes) -> Callable[[Columns], Column]:
    def column(batch: Columns) -> Column:
        return repeat(null, len(batch.values)) if batch.keys is None else _filled(batch.keys, null)

    return column


def _record_types(null: bytes) -> Callable[[Columns], Column]:
    return lambda batch: [name.encode() if name else null for name in map(record_type_of, batch.values)]


def _lengths(column: Iterable[bytes | None]) -> Column:
    return [-1 if item is None else len(item) for item in column]


def _key_lengths(batch: Columns) -> Column:
    return repeat(-1, len(batch.values)) if batch.keys is None else _lengths(batch.keys)


def _headers(batch: Columns) -> Column:
    if not batch.headers:
        return repeat(b"", len(batch.values))
    return [_header_text(batch.headers.get(index, ())) for index in range(len(batch.values))]


def _header_text(headers: Sequence[tuple[str, bytes]]) -> bytes:
    return b",".join(b"%b=%b" % (name.encode(), value) for name, value in headers)


TOKENS: Mapping[str, Token] = {
    "s": Token(b"%b", _values(b""), "value"),
    "k": Token(b"%b", _keys(b""), "key"),
    "t": Token(b"%b", lambda batch: repeat(batch.topic.encode(), len(batch.values)), "topic"),
    "p": Token(b"%d", lambda batch: repeat(batch.partition, len(batch.values)), "partition"),
    "o": Token(b"%d", lambda batch: batch.offsets, "offset"),
    "T": Token(b"%d", lambda batch: batch.timestamps_ms, "timestamp, ms since 1970-01-01 UTC"),
    "h": Token(b"%b", _headers, "headers as name=value,name=value"),
    "S": Token(b"%d", lambda batch: _lengths(batch.values), "length of the value in bytes, -1 for null"),
    "K": Token(b"%d", _key_lengths, "length of the key in bytes, -1 for null"),
    "y": Token(b"%b", _record_types(b""), "name of the value's type in its schema"),
}
_ESCAPES = {"n": b"\n", "t": b"\t", "r": b"\r", "0": b"\0", "e": b"\x1b", "\\": b"\\"}
_PIECE = re.compile(
    r"%(?P<token>.?)|\\x(?P<hex>[0-9A-Fa-f]{2})|\\(?P<escape>.?)|(?P<text>[^%\\]+)", re.DOTALL
)


def _tokens(null: bytes) -> Mapping[str, Token]:
    """Return the format string placeholders by letter. `null` is what to print for a null key or value."""
    columns = {"s": _values(null), "k": _keys(null), "y": _record_types(null)}
    return {**TOKENS, **{name: replace(TOKENS[name], column=each) for name, each in columns.items()}}


def _escaping(token: Token) -> Token:
    if token.conversion != b"%b":
        return token
    column = cast("Callable[[Columns], Iterable[bytes]]", token.column)
    return replace(token, column=lambda batch: map(escape_bytes, column(batch)))


def compile_format(text: str, *, null: bytes = b"", escape: bool = False) -> Formatter:
    r"""Compile a format string into a function that formats all records of a batch. Raises FormatError.

    The string may contain the placeholders in TOKENS, `%%`, and the escapes `\n \t \r \0 \e \\ \xHH`. A null
    key or value is printed as `null`, which is empty by default, as in kcat. With `escape`, control
    characters in keys, values and headers are escaped, but not those in the format string itself.
    """
    literals, tokens = _parse(text, _tokens(null))
    if escape:
        tokens = [_escaping(token) for token in tokens]
    if not tokens:
        return lambda batch: literals[0] * len(batch.values)
    if len(tokens) == 1 and tokens[0].conversion == b"%b":
        return _joined(literals[0], tokens[0], literals[1])
    return _interpolated(literals, tokens)


def prints_record_type(text: str) -> bool:
    return any(piece["token"] == "y" for piece in _PIECE.finditer(text))  # noqa: S105 - no secret


def _parse(text: str, known: Mapping[str, Token]) -> tuple[list[bytes], list[Token]]:
    """Split a format string into its `%x` tokens and the literal texts before, between and after them.

    There is always one more literal than there are tokens.
    """
    literals, tokens = [b""], []
    for piece in _PIECE.finditer(text):
        name = piece["token"]
        if name is None or name == "%":
            literals[-1] += _literal(piece)
        elif name in known:
            literals.append(b"")
            tokens.append(known[name])
        else:
            names = " ".join(f"%{token}" for token in known)
            raise FormatError(f"'%{name}' is not a token; the tokens are {names} and %%")
    return literals, tokens


def _literal(piece: re.Match[str]) -> bytes:
    if piece["token"] is not None:
        return b"%"
    if piece["text"] is not None:
        return piece["text"].encode(errors="surrogateescape")
    if piece["hex"] is not None:
        return bytes.fromhex(piece["hex"])
    escape = piece["escape"]
    if escape not in _ESCAPES:
        raise FormatError(f"'\\{escape}' is not an escape; the escapes are \\n \\t \\r \\0 \\e \\\\ \\xHH")
    return _ESCAPES[escape]


def unescaped(text: str) -> bytes:
    r"""Expand backslash escapes such as `\t` as a format string does, but keep `%`. Raises FormatError."""
    return b"".join(map(_literal, _PIECE.finditer(text.replace("%", "%%"))))


def _joined(before: bytes, token: Token, after: bytes) -> Formatter:
    r"""Return a fast formatter for a format string with a single bytes token, such as `%s\n`.

    It formats a whole batch with one `bytes.join`.
    """
    between = after + before

    def write(batch: Columns) -> bytes:
        return before + between.join(token.column(batch)) + after if batch.values else b""  # type: ignore[arg-type]

    return write


def _interpolated(literals: Sequence[bytes], tokens: Sequence[Token]) -> Formatter:
    escaped = [literal.replace(b"%", b"%%") for literal in literals]
    template = escaped[0] + b"".join(
        token.conversion + literal for token, literal in zip(tokens, escaped[1:], strict=True)
    )

    def write(batch: Columns) -> bytes:
        rows = zip(*(token.column(batch) for token in tokens), strict=True)
        return b"".join(map(template.__mod__, rows))

    return write
