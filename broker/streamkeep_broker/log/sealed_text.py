"""Small text files that end with a CRC-32C line, so that damage can be detected.

They are text so that an operator can read them with `cat`.
"""

from __future__ import annotations

import crc32c

MAX_BYTES = 64 << 20


class BrokenSealError(ValueError):
    """A text file is damaged: its checksum does not match, or its contents are invalid."""


def seal(lines: list[str]) -> bytes:
    """Return the contents of a text file that has these lines, followed by a line with their checksum.

    The lines must not contain line breaks.
    """
    body = "".join(f"{line}\n" for line in lines).encode()
    return body + f"crc32c {crc32c.crc32c(body):08x}\n".encode()


def unseal(data: bytes) -> list[str]:
    """Verify the contents of a file written with `seal`, and return its lines without the checksum line.

    Raises BrokenSealError if the file is damaged.
    """
    if len(data) > MAX_BYTES:
        raise BrokenSealError(f"the file is too large ({len(data)} bytes)")
    start = data.rfind(b"crc32c ")
    body = data[: max(start, 0)]
    if start < 0 or data[start:] != f"crc32c {crc32c.crc32c(body):08x}\n".encode():
        raise BrokenSealError("the file's checksum does not match its contents")
    try:
        return body.decode().splitlines()
    except UnicodeDecodeError as error:
        raise BrokenSealError("the file is not valid UTF-8") from error
