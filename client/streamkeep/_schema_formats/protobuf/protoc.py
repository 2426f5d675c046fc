"""Runs protoc within this process, on one text.

protoc's only source directory is a new one that holds nothing but that text. Imports come from a descriptor
set, so that no name in a schema ever leads to a file.
"""

from __future__ import annotations

import os
import re
import tempfile
import threading
from collections.abc import Iterable
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet

from streamkeep._schema_formats.model import InvalidSchemaError

FILE_NAME = "(schema)"
"""The name of the file that is being compiled, which no reference may have."""

_ERRORS_SHOWN = 5
_STDERR = 2
_stderr_lock = threading.Lock()
_NOISE = re.compile(r"warning:|^WARNING:|^[IW]\d{4} ", re.IGNORECASE)


def compile_text(text: str, imports: Iterable[FileDescriptorProto]) -> FileDescriptorProto:
    """Raises `InvalidSchemaError` with protoc's messages."""
    with tempfile.TemporaryDirectory(prefix="streamkeep-protoc-") as name:
        folder = Path(name)
        (folder / "source").mkdir()
        (folder / "source" / FILE_NAME).write_bytes(text.encode())
        (folder / "in").write_bytes(FileDescriptorSet(file=imports).SerializeToString())
        arguments = [
            f"--proto_path={folder}/source",
            f"--descriptor_set_in={folder}/in",
            f"--descriptor_set_out={folder}/out",
            "--retain_options",
            FILE_NAME,
        ]
        if _run(arguments, folder / "errors") == 0:
            return FileDescriptorSet.FromString((folder / "out").read_bytes()).file[0]
        output = (folder / "errors").read_text(errors="replace").replace(f"{folder}/source/", "")
    if name in output:  # It is about protoc's own files, so the disk may be full.
        raise OSError(f"protoc failed: {output[:500]}")
    errors = [line for line in output.splitlines() if not _NOISE.search(line)][:_ERRORS_SHOWN]
    reasons = " ".join(re.sub(rf"^{re.escape(FILE_NAME)}:(?:(\d+:\d+:)| )", r"\1", each) for each in errors)
    raise InvalidSchemaError(f"invalid Protobuf schema: {reasons}")


def _run(arguments: list[str], errors: Path) -> int:
    """protoc reports errors only on the process's standard error, which is redirected meanwhile."""
    from grpc_tools import protoc  # Only the server's extra has it, and serializers import this package too.

    with _stderr_lock, errors.open("wb") as file:
        original = os.dup(_STDERR)
        try:
            os.dup2(file.fileno(), _STDERR)
            status: int = protoc.main(["protoc", *arguments])
            return status
        finally:
            os.dup2(original, _STDERR)
            os.close(original)
