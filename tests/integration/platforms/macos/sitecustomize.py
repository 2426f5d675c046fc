"""Imitates macOS in every Python process that has this folder on its PYTHONPATH.

It hides what only Linux has. psutil alone may still read /proc, in place of the calls that it makes on macOS.
"""

import errno
import fcntl
import os
import resource
import signal
import socket
import sys

F_FULLFSYNC = 51
_setrlimit, _getrlimit, _fcntl, _fsync = resource.setrlimit, resource.getrlimit, fcntl.fcntl, os.fsync


def _is_psutil_calling():
    frame = sys._getframe()
    while frame and not frame.f_globals.get("__name__", "").startswith("psutil"):
        frame = frame.f_back
    return frame is not None


def _hide(event, arguments):
    if event == "open" and str(arguments[0]).startswith(("/proc/", "/sys/")) and not _is_psutil_calling():
        raise FileNotFoundError(errno.ENOENT, "No such file or directory", str(arguments[0]))
    if event == "ctypes.dlsym" and arguments[1] in ("syncfs", "malloc_trim", "syscall"):
        raise AttributeError(arguments[1])
    if event == "ctypes.dlsym" and arguments[1] == "fstatfs":
        raise SystemExit("macOS would write more than Linux's struct statfs")
    if event in ("socket.bind", "socket.connect") and str(arguments[1]).startswith("\0"):
        raise FileNotFoundError(errno.ENOENT, "No abstract sockets")


def getrlimit(kind):
    soft, hard = _getrlimit(kind)
    return soft, resource.RLIM_INFINITY if kind == resource.RLIMIT_NOFILE else hard


def setrlimit(kind, limits):
    if kind == resource.RLIMIT_DATA or limits[0] == resource.RLIM_INFINITY:
        raise ValueError("current limit exceeds maximum limit")
    hard = _getrlimit(kind)[1]
    _setrlimit(kind, (min(limits[0], hard), hard) if kind == resource.RLIMIT_NOFILE else limits)


def control(descriptor, command, *arguments):
    return _fsync(descriptor) if command == F_FULLFSYNC else _fcntl(descriptor, command, *arguments)


def fsync(descriptor):
    raise SystemExit("fsync does not reach the drive on macOS")


sys.addaudithook(_hide)
resource.getrlimit, resource.setrlimit, os.fsync = getrlimit, setrlimit, fsync
fcntl.fcntl, fcntl.F_FULLFSYNC = control, F_FULLFSYNC
for module, names in (
    (os, ("fdatasync", "pidfd_open", "posix_fadvise", "posix_fallocate", "RWF_NOWAIT", "eventfd")),
    (errno, ("EUCLEAN",)),
    (signal, ("pidfd_send_signal",)),
    (socket, ("TCP_USER_TIMEOUT", "TCP_KEEPIDLE")),
):
    for name in names:
        vars(module).pop(name, None)

# Libraries must go on seeing Linux, so only Streamkeep's own flag is changed.
from streamkeep_common import platforms  # noqa: E402

platforms.IS_LINUX, platforms.flush_data = False, platforms.flush_file
