"""The interfaces through which components use the clock, network, disk and threads.

Every component receives them through its constructor, so that tests can replace them. `seams.real` implements
them on the operating system, `tests/simulator` implements them in a simulation, and the same contract tests
run against both. Randomness needs no interface: components take a `random.Random`.
"""

from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.disk import (
    Disk,
    DiskFile,
    DiskLock,
    FileSystem,
    FileSystemSpace,
    InPlaceFile,
    make_directories_durably,
)
from streamkeep_common.seams.network import (
    ByteHandler,
    ByteStream,
    CallInfo,
    Channel,
    ClientStream,
    Connection,
    Headers,
    Listener,
    Network,
    Pieces,
    RpcError,
    ServerStream,
    Service,
    Status,
    StreamMethod,
    UnaryMethod,
)
from streamkeep_common.seams.workers import Worker, Workers

__all__ = [
    "ByteHandler",
    "ByteStream",
    "CallInfo",
    "Channel",
    "ClientStream",
    "Clock",
    "Connection",
    "Disk",
    "DiskFile",
    "DiskLock",
    "FileSystem",
    "FileSystemSpace",
    "InPlaceFile",
    "Headers",
    "Listener",
    "Network",
    "Pieces",
    "RpcError",
    "ServerStream",
    "Service",
    "Status",
    "StreamMethod",
    "UnaryMethod",
    "Worker",
    "Workers",
    "make_directories_durably",
]
