"""A client's password or token. Neither appears in a repr or an error."""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextvars import copy_context
from dataclasses import KW_ONLY, dataclass, field
from typing import Final

MAX_SECRET_CHARACTERS: Final = 12_000
"""The maximum length of a password or token. A token must fit into the first frame of the TCP transport."""

_BEARER_TOKEN: Final = re.compile(r"[A-Za-z0-9._~+/-]+=*")
_WRONG_THREAD: Final = re.compile(r"no (running|current) event loop|(same|main|different) thread")
"""Matches the errors with which asyncio, sqlite3, signal and greenlet reject calls from another thread."""


class UnusableSecretError(ValueError):
    """A password or token is malformed, or its file cannot be read."""


@dataclass(frozen=True, slots=True)
class Password:
    """Log in as `user` by SCRAM, which never sends the password itself.

    Give either `password` or `file`. A file is read at each login, so it may change while the program runs.
    """

    user: str
    password: str | None = field(default=None, repr=False)
    _: KW_ONLY
    file: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if not self.user:
            raise ValueError("the user name is empty")
        if bool(self.password) == bool(self.file):
            raise ValueError(f"give either a password or a password file for user {self.user!r}")

    def read(self) -> str:
        """Return the current password. Raises ValueError if the file cannot be used."""
        return self.password or read_secret(self.file, "password")


@dataclass(frozen=True, slots=True)
class Token:
    """A bearer token (JWT) from an OpenID provider.

    Pass the token itself, a function or coroutine function that returns a current token, or a `file` such as
    a Kubernetes service account token. The function is called, or the file is read, again when half of the
    token's lifetime has passed and when a server rejects the token. Failures are retried. A plain function
    runs in its own thread.
    """

    token: str | Callable[[], str | Awaitable[str]] | None = field(default=None, repr=False)
    _: KW_ONLY
    file: str | os.PathLike[str] | None = None

    def __post_init__(self) -> None:
        if bool(self.token) == bool(self.file):
            raise ValueError("give either a token or a token file")

    async def read(self) -> str:
        """Return the current token, from the fixed string, the file or the application's callback.

        Raises ValueError if the token is unusable. Exceptions from the callback propagate.
        """
        if not callable(self.token):
            return _checked_token(self.token or read_secret(self.file, "token"))
        found = await _call_without_blocking(self.token)
        return _checked_token(await found if inspect.isawaitable(found) else found)


Credentials = Password | Token


def read_token_file(path: str) -> str:
    """Read a token from a file. Raises ValueError if it is unusable."""
    return _checked_token(read_secret(path, "token"))


async def _call_without_blocking(function: Callable[[], object]) -> object:
    """Call the user's token function, on a separate thread unless it is a coroutine function.

    The thread is a daemon, so that a call that hangs does not keep the program from exiting.
    """
    if inspect.iscoroutinefunction(function):
        return function()
    outcome: Future[object] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(function())
        except StopIteration:  # An asyncio future cannot hold it.
            outcome.set_exception(RuntimeError("the token function raised StopIteration"))
        except Exception as error:  # It is raised to the caller below.
            outcome.set_exception(error)

    threading.Thread(target=copy_context().run, args=(run,), name="streamkeep-token", daemon=True).start()
    try:
        return await asyncio.wrap_future(outcome)
    except Exception as error:
        if not _WRONG_THREAD.search(str(error)):
            raise
    return function()  # The function works only on the event loop's thread, so call it again here.


def _checked_token(text: object) -> str:
    if (
        not isinstance(text, str)
        or len(text) > MAX_SECRET_CHARACTERS
        or not _BEARER_TOKEN.fullmatch(text.strip())
    ):
        raise UnusableSecretError(f"the token is not a JWT of at most {MAX_SECRET_CHARACTERS} characters")
    return text.strip()


def read_secret(path: str | os.PathLike[str] | None, kind: str) -> str:
    """Read a password or token from a file, without a byte order mark or trailing newlines.

    Raises ValueError if the file is unreadable, empty or too long. `kind` ("password" or "token") names the
    secret in the error message.
    """
    assert path is not None, "a secret or a file is required"
    try:
        with open(path, encoding="utf-8-sig") as file:
            text = file.read(MAX_SECRET_CHARACTERS + 1).rstrip("\r\n")
    except OSError as error:
        raise UnusableSecretError(f"cannot read the {kind} file {path}: {error.strerror}") from None
    except UnicodeDecodeError:
        raise UnusableSecretError(f"the {kind} file {path} is not UTF-8 text") from None
    if not 0 < len(text) <= MAX_SECRET_CHARACTERS:
        raise UnusableSecretError(f"the {kind} file {path} must hold 1 to {MAX_SECRET_CHARACTERS} characters")
    return text
