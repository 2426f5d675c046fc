"""Turns PEM files into SSL contexts, and again whenever the files are replaced."""

from __future__ import annotations

import asyncio
import errno
import os
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from typing import NoReturn

from streamkeep_common.client_log import get_logger
from streamkeep_common.seams.tls.files import Tls
from streamkeep_common.seams.tls.layer import TlsLayer

_logger = get_logger(__name__)

_File = str | os.PathLike[str] | None


@dataclass(frozen=True, slots=True, eq=False)
class LoadedTls:
    """One version of the files. gRPC's client has its own TLS library, which takes their contents."""

    context: ssl.SSLContext
    authorities: bytes | None
    certificate: bytes | None
    key: bytes | None = field(repr=False)
    server_name: str | None

    def connect(self, inner: asyncio.BufferedProtocol, address: str) -> TlsLayer:
        """The protocol for a new connection to host:port."""
        return TlsLayer(inner, self.context, self.server_name or address.rpartition(":")[0].strip("[]"))


class TlsContexts:
    """For a client; or for a server, if `verify_clients` is given. Raises OSError for unusable files."""

    def __init__(self, files: Tls, verify_clients: ssl.VerifyMode | None = None) -> None:
        self._files = files
        self._verify_clients = verify_clients
        self._stamps = self._current_stamps()
        self._refused_stamps: list[object] = []
        self._loaded = self._load()

    def current(self) -> LoadedTls:
        """The last usable version: a certificate and its key are seldom replaced in the same instant."""
        stamps = self._current_stamps()
        if stamps != self._stamps:
            self._reload(stamps)
        return self._loaded

    def _reload(self, stamps: list[object]) -> None:
        try:
            self._loaded, self._stamps = self._load(), stamps
        except OSError as error:
            if stamps != self._refused_stamps:
                self._refused_stamps = stamps
                _logger.warning("the previous TLS files stay in use: %s", error.strerror)
        else:
            _logger.info("changed TLS files were loaded")

    def _current_stamps(self) -> list[object]:
        files = self._files
        return [
            _stamp(Path(each)) for each in (files.ca_file, files.certificate_file, files.key_file) if each
        ]

    def _load(self) -> LoadedTls:
        files = self._files
        authorities = _read(files.ca_file or ssl.get_default_verify_paths().cafile)
        certificate, key = _read(files.certificate_file), _read(files.key_file)
        context = self._new_context()
        if files.ca_file:
            _trust(context, files.ca_file)
        elif self._verify_clients is None:
            context.load_default_certs()
        if files.certificate_file:
            _present(context, files.certificate_file, files.key_file)
        return LoadedTls(context, authorities, certificate, key, files.server_name)

    def _new_context(self) -> ssl.SSLContext:
        if self._verify_clients is None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        else:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.verify_mode = self._verify_clients
            context.num_tickets = 0  # a resumed session would skip the check of the certificate
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the CA file may hold an intermediate alone
        context.set_alpn_protocols(["h2"])
        return context


def _trust(context: ssl.SSLContext, ca_file: _File) -> None:
    try:
        context.load_verify_locations(ca_file)
    except ssl.SSLError:
        _refuse(f"the CA file {ca_file} holds no PEM certificate")


def _present(context: ssl.SSLContext, certificate: str | os.PathLike[str], key: _File) -> None:
    try:
        context.load_cert_chain(certificate, key, lambda: _refuse(f"the key {key} must not be encrypted"))
    except ssl.SSLError:
        _refuse(f"{certificate} and {key} are not a PEM certificate and its key")


def _refuse(reason: str) -> NoReturn:
    raise OSError(errno.EINVAL, reason) from None


def _read(path: _File) -> bytes | None:
    try:
        return Path(path).read_bytes() if path else None
    except OSError as error:
        raise OSError(error.errno, f"cannot read the TLS file {path}: {error.strerror}") from None


def _stamp(path: Path) -> object:
    """Follows symbolic links, which is how Kubernetes swaps the files of a secret."""
    try:
        status = path.stat()
    except OSError as error:
        return error.errno
    return status.st_ino, status.st_size, status.st_ctime_ns
