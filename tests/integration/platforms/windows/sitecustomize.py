"""Imitates Windows in every Python process that has this folder on its PYTHONPATH, by removing what it lacks.

The standard library's modules that need those names on Linux are imported first.
"""

import asyncio
import concurrent.futures.thread
import logging  # noqa: F401
import multiprocessing.connection  # noqa: F401
import os
import random  # noqa: F401
import select
import signal
import socket
import stat
import sys
import tempfile  # noqa: F401

del concurrent
for name in ("fcntl", "grp", "pwd", "resource", "termios", "uvloop"):
    sys.modules[name] = None
for module, names in (
    (os, "fork register_at_fork killpg setsid sysconf pread preadv writev fdatasync posix_spawn WNOHANG"),
    (signal, "SIGHUP SIGKILL SIGCONT SIGPIPE alarm pthread_kill pthread_sigmask"),
    (select, "poll PIPE_BUF"),
    (socket, "TCP_USER_TIMEOUT"),
    (asyncio, "open_unix_connection"),
):
    for name in names.split():
        vars(module).pop(name, None)


def _only_for_sockets(watch):
    def checked(loop, file, *arguments):
        if not stat.S_ISSOCK(os.fstat(file if isinstance(file, int) else file.fileno()).st_mode):
            raise NotImplementedError
        return watch(loop, file, *arguments)

    return checked


for name in ("add_reader", "add_writer"):
    setattr(asyncio.SelectorEventLoop, name, _only_for_sockets(getattr(asyncio.SelectorEventLoop, name)))
asyncio.SelectorEventLoop.add_signal_handler = asyncio.AbstractEventLoop.add_signal_handler
