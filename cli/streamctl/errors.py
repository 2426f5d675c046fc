"""Turns failures into an exit code for scripts, and a message with cause and next step for people.

Commands raise `CommandError` or let the SDK's errors propagate.
"""

from __future__ import annotations

import errno
from collections.abc import Collection, Iterable, Mapping
from enum import IntEnum
from typing import TYPE_CHECKING

from streamctl.escaping import escape_line

if TYPE_CHECKING:
    from streamkeep_common.errors import StreamkeepError

_ADVICE = {
    "AUTHENTICATION_FAILED": "`streamctl --help` lists the options for TLS and credentials.",
    "BUFFER_FULL": "Send less at a time.",
    "CLOSED": "Run the command again.",
    "DELIVERY_TIMEOUT": "The records may have been stored: check `streamctl consume`, or raise --timeout.",
    "INVALID_SETTING": "`streamctl config list topic` shows what each setting takes.",
    "INVALID_TRANSACTION_STATE": "`streamctl transaction list` shows the state of each transaction.",
    "OFFSET_OUT_OF_RANGE": "`streamctl offset list` shows where each partition begins and ends.",
    "TIMED_OUT": "The operation may still complete; check before you retry, or raise --timeout.",
    "TRANSACTION_OUTCOME_UNKNOWN": "`streamctl transaction describe` shows the outcome.",
    "UNKNOWN_SETTING": "`streamctl config list topic` shows every setting.",
}
"""Advice for command-line users, by ErrorCode name.

It replaces the SDK's own advice, which names Python arguments.
"""

TOPIC_LIST_HINT = "; `streamctl topic list` shows those that exist"


class ExitCode(IntEnum):
    """The exit codes on which scripts can rely."""

    DONE = 0
    FAILED = 1
    USAGE = 2
    NOT_FOUND = 3
    UNAVAILABLE = 4
    UNHEALTHY = 10
    INTERRUPTED = 130


class CommandError(Exception):
    """A command failed. The message says why, and what the user can do."""

    def __init__(self, message: str, code: ExitCode = ExitCode.FAILED) -> None:
        super().__init__(message)
        self.message = message
        self.exit_code = code


class DeniedError(CommandError):
    """A command failed because its user lacks a right. The console audits it as a refusal."""


class MissingTopicError(CommandError):
    """A command failed because a topic does not exist, or because ACLs hide it."""


def failure_caused_by(errors: Collection[StreamkeepError], message: str) -> CommandError:
    """Return an error that keeps the exit code of `errors`, and any refusal among them."""
    from streamkeep_common.errors import AuthorizationFailedError, UnknownTopicError

    code = exit_code_for(errors)
    if any(isinstance(each, AuthorizationFailedError) for each in errors):
        return DeniedError(message, code)
    if any(isinstance(each, UnknownTopicError) for each in errors):
        return MissingTopicError(message, code)
    return CommandError(message, code)


_NOT_FOUND = (
    "UNKNOWN_USER",
    "UNKNOWN_TOPIC",
    "UNKNOWN_PARTITION",
    "UNKNOWN_BROKER",
    "UNKNOWN_GROUP",
    "UNKNOWN_TRANSACTIONAL_ID",
)
_UNAVAILABLE = (
    "UNAVAILABLE",
    "TIMED_OUT",
    "DELIVERY_TIMEOUT",
    "LEADER_NOT_AVAILABLE",
    "NOT_ENOUGH_REPLICAS",
    "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    "OFFSET_NOT_AVAILABLE",
    "NOT_LEADER",
    "NOT_ACTIVE",
    "NO_QUORUM",
    "NOT_INITIALIZED",
    "SHUTTING_DOWN",
    "GROUP_LOADING",
    "TRANSACTION_HOST_UNAVAILABLE",
    "UNSTABLE_OFFSETS",
)
_USAGE = (
    "INVALID_TOPIC_NAME",
    "INVALID_PARTITION_COUNT",
    "UNKNOWN_SETTING",
    "INVALID_SETTING",
    "INVALID_GROUP_REQUEST",
)


def exit_code_of(error_code: str) -> ExitCode:
    """Return the exit code for an ErrorCode name."""
    if error_code in _NOT_FOUND:
        return ExitCode.NOT_FOUND
    if error_code in _UNAVAILABLE:
        return ExitCode.UNAVAILABLE
    return ExitCode.USAGE if error_code in _USAGE else ExitCode.FAILED


def exit_code_for(errors: Iterable[StreamkeepError]) -> ExitCode:
    """Return the exit code for several errors: the code that they all map to, or 1 if their codes differ."""
    from streamkeep_proto.v1.errors_pb2 import ErrorCode

    codes = {exit_code_of(ErrorCode.Name(error.code)) for error in errors}
    return codes.pop() if len(codes) == 1 else ExitCode.FAILED


def as_command_error(error: Exception) -> CommandError:
    """Convert any exception from a command into a message and an exit code."""
    from streamkeep_common.errors import StreamkeepError
    from streamkeep_local.failures import LocalClusterError
    from streamkeep_proto.v1.errors_pb2 import ErrorCode

    if isinstance(error, StreamkeepError):
        return CommandError(error_text(error), exit_code_of(ErrorCode.Name(error.code)))
    if isinstance(error, TimeoutError):
        return CommandError(str(error) or "the operation timed out", ExitCode.UNAVAILABLE)
    if isinstance(error, LocalClusterError):
        return CommandError(str(error))
    if isinstance(error, OSError):
        return CommandError(_os_error_text(error))
    kind = type(error).__name__
    return CommandError(
        f"unexpected {kind}: {error}; run it again with --debug for the traceback and report it"
    )


_WRITE_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)


def is_write_error(error: Exception) -> bool:
    """Return whether `error` looks like a failed write to stdout."""
    return isinstance(error, OSError) and error.filename is None and error.errno in _WRITE_ERRORS


def _os_error_text(error: OSError) -> str:
    reason = error.strerror or str(error)
    if is_write_error(error):
        return f"stdout cannot be written: {reason}"
    return f"{error.filename}: {reason}" if error.filename else reason


def with_hint(text: str, hint: str) -> str:
    """Append an optional hint to a message, with a semicolon unless the message is a question."""
    separator = " " if text.endswith("?") else "; "
    return f"{text}{separator}{hint}" if hint else text


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return a suggestion such as `; did you mean 'flights'?`, or "" if no name is similar."""
    from difflib import get_close_matches

    matches = get_close_matches(name, list(known), n=1)
    return f"; did you mean '{matches[0]}'?" if matches else ""


def error_text(error: StreamkeepError) -> str:
    """Return the error's message with advice for a command-line user."""
    from streamkeep_proto.v1.errors_pb2 import ErrorCode

    text = escape_line(str(error))
    advice = _ADVICE.get(ErrorCode.Name(error.code))
    return text if advice is None else text.removesuffix(error.advice) + advice


def check_outcomes(found: Mapping[str, object], what: str) -> None:
    """Raise CommandError if any of the per-item results in `found` is an error.

    The message counts the failures and quotes the first. With `what="groups were not deleted"`, it begins "2
    of 5 groups were not deleted".
    """
    from streamkeep_common.errors import StreamkeepError

    failed = {each: error for each, error in found.items() if isinstance(error, StreamkeepError)}
    if failed:
        name, error = next(iter(failed.items()))
        raise failure_caused_by(
            failed.values(), f"{len(failed)} of {len(found)} {what}; {name}: {error_text(error)}"
        )


def unknown_topic(name: str, known: Iterable[str]) -> CommandError:
    """Return the error for a topic that does not exist."""
    return MissingTopicError(
        f"topic '{name}' does not exist{did_you_mean(name, known) or TOPIC_LIST_HINT}", ExitCode.NOT_FOUND
    )
