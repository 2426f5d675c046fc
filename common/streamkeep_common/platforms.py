"""The calls that differ between Linux, macOS and Windows.

Clients run on all three. Servers, and whatever supervises child processes or keeps state on disk, need Linux
or macOS.
"""

from __future__ import annotations

import errno
import os
import queue
import signal
import sys
import threading
from _queue import SimpleQueue
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Final, cast

try:
    import fcntl
    import resource
except ImportError:
    IS_UNIX = False
else:
    IS_UNIX = True

IS_LINUX: Final = sys.platform == "linux"

EUCLEAN: Final[int] = getattr(errno, "EUCLEAN", errno.EIO)
"""How some of Linux's file systems report their own corruption."""

_MACOS_MAX_OPEN_FILES = 10_240
_WINDOWS_MAX_OPEN_FILES = 8_192


def require_unix(what: str) -> None:
    """Raise OSError on Windows. `what` names the feature that is not available there."""
    if not IS_UNIX:
        raise OSError(errno.ENOSYS, f"{what} needs Linux or macOS; on Windows, use WSL 2 or a container")


def at_fork(**hooks: Callable[[], object]) -> None:
    """Like `os.register_at_fork`. Does nothing on a system without fork."""
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(**hooks)


def has_gevent_threads() -> bool:
    """Return whether gevent has replaced threads with greenlets."""
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    return is_patched is not None and bool(is_patched("threading"))


def queue_between_threads() -> queue.SimpleQueue[Any]:
    """Return a queue that suits this process's threads. gevent patches `queue` and `threading` separately."""
    if has_gevent_threads():
        return cast("queue.SimpleQueue[Any]", import_module("gevent.queue").Queue())
    return SimpleQueue()


def require_real_threads(what: str = "Streamkeep") -> None:
    """Raise RuntimeError if threads are greenlets. `what` names the feature that cannot work with them."""
    for library, module, test, argument in (
        ("gevent", "gevent.monkey", "is_module_patched", "threading"),
        ("eventlet", "eventlet.patcher", "is_monkey_patched", "thread"),
    ):
        is_patched = getattr(sys.modules.get(module), test, None)
        if is_patched is not None and is_patched(argument):
            raise RuntimeError(
                f"{what} needs real threads, but {library} has patched them in this process; use a "
                "threaded or an asyncio worker instead, such as `gunicorn -k gthread`"
            )


def require_real_selectors() -> None:
    """Raise RuntimeError if an event loop would wait through gevent, which ends the thread of an idle one."""
    is_patched = getattr(sys.modules.get("gevent.monkey"), "is_module_patched", None)
    if is_patched is not None and is_patched("selectors"):
        raise RuntimeError(
            "Streamkeep runs an event loop in a thread, which cannot wait once gevent has patched "
            "`selectors`; pass select=False as well as thread=False to patch_all"
        )


def flush_file(descriptor: int) -> None:
    """Make a file durable. On macOS, fsync alone leaves the data in the drive's cache."""
    if IS_UNIX and hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # type: ignore[attr-defined, unused-ignore]
            return
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):  # as on network file systems
                raise
    os.fsync(descriptor)


flush_data: Callable[[int], None] = getattr(os, "fdatasync", flush_file) if IS_LINUX else flush_file
"""Makes a file's data and size durable, and on Linux saves the work of flushing its times."""


DURABLE_WRITES: Final[int] = getattr(os, "O_DSYNC", 0) if IS_LINUX else 0
"""The flag for `os.open` that makes each write durable, or 0 if each must be followed by `flush_data`.

macOS has such a flag too, but it leaves the data in the drive's cache.
"""


def flush_directory(path: Path) -> None:
    """Make a directory's entries durable. Windows has no such call."""
    if IS_UNIX:
        with _opened_directory(path) as descriptor:
            flush_file(descriptor)


@contextmanager
def locked_directory(path: Path) -> Iterator[None]:
    """Wait for an exclusive lock on a directory, and hold it during the block. Windows cannot lock one."""
    if sys.platform != "win32" and IS_UNIX:
        with _opened_directory(path) as descriptor:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
    else:
        yield


@contextmanager
def _opened_directory(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | getattr(os, "O_DIRECTORY", 0))
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def try_lock(descriptor: int) -> None:
    """Lock an open file until it is closed. Raises BlockingIOError if it is locked already."""
    require_unix("locking a directory")
    if sys.platform != "win32":
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


def open_file_limit() -> int:
    """Return how many files this process may have open."""
    limit = _WINDOWS_MAX_OPEN_FILES
    if sys.platform != "win32" and IS_UNIX:
        soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        # Only macOS accepts an infinite limit, and it then enforces a lower one.
        limit = _MACOS_MAX_OPEN_FILES if soft == resource.RLIM_INFINITY else soft
    return limit


def lacks_descriptors() -> bool:
    """Return whether this process can open no further file or connection."""
    try:
        os.close(os.open(os.devnull, os.O_RDONLY))
    except OSError as error:
        return error.errno in (errno.EMFILE, errno.ENFILE)
    return False


def open_descriptors() -> int:
    """Return how many files and connections this process has open. It needs Linux or macOS."""
    try:
        return len(os.listdir("/proc/self/fd" if IS_LINUX else "/dev/fd"))  # noqa: PTH208 (only counted)
    except OSError as error:
        if error.errno not in (errno.EMFILE, errno.ENFILE):
            raise
        return open_file_limit()


def raise_open_file_limit() -> None:
    """Raise the soft limit on open files as far as the system allows."""
    if sys.platform != "win32":
        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
        except ValueError:  # macOS reports no hard limit, but has one
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, _MACOS_MAX_OPEN_FILES), hard))


def limit_memory(limit_bytes: int) -> None:
    """Lower the limit on this process's heap. Only Linux enforces it; macOS may refuse to set it."""
    if sys.platform != "win32" and IS_UNIX:
        current, _ = resource.getrlimit(resource.RLIMIT_DATA)
        if current != resource.RLIM_INFINITY:
            limit_bytes = min(limit_bytes, current)
        with suppress(*(() if IS_LINUX else (ValueError,))):
            resource.setrlimit(resource.RLIMIT_DATA, (limit_bytes, limit_bytes))


def forbid_core_files() -> None:
    """Keep this process's memory from being written to a file if it crashes."""
    if sys.platform != "win32" and IS_UNIX:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def signal_action_setter() -> Callable[[int, int | None], int | None] | None:
    """Return a function that sets the system's action for a signal and returns the previous one, or None if
    this Python has no `ctypes`. An action is an address, or None for the default.

    Unlike `signal.signal`, it works in any thread, and leaves Python's own handler in place.
    """
    try:
        import ctypes
    except ImportError:
        return None
    signature = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)
    return signature(("PyOS_setsig", ctypes.pythonapi))  # part of the stable C API


@contextmanager
def interrupting_main_thread(handler: Callable[[], None]) -> Iterator[Callable[[], None]]:
    """Yield a function with which another thread makes this one call `handler`, even during a blocking call.

    That function does nothing on Windows, if this is not the main thread, or if the program handles SIGURG.
    """
    ident = threading.get_ident()
    can_signal = IS_UNIX and ident == threading.main_thread().ident
    if sys.platform != "win32" and can_signal and signal.getsignal(signal.SIGURG) == signal.SIG_DFL:
        signal.signal(signal.SIGURG, lambda _number, _frame: handler())
        try:
            yield lambda: signal.pthread_kill(ident, signal.SIGURG)
        finally:
            signal.signal(signal.SIGURG, signal.SIG_DFL)
    else:
        yield lambda: None
