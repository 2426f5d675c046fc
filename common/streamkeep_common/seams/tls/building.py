"""Builds every SSL context, so that a CA file or a protocol version that works for one peer works for all."""

from __future__ import annotations

import os
import ssl

from streamkeep_common.forks import delaying_forks


@delaying_forks()
def tls_context(
    *,
    ca_file: str | os.PathLike[str] | None = None,
    ca_folder: str | None = None,
    ca_pem: str | None = None,
    verify_clients: ssl.VerifyMode | None = None,
) -> ssl.SSLContext:
    """Return a client's context or, with `verify_clients`, a server's.

    A client that is given no authorities trusts the system's. Raises OSError if they cannot be loaded.
    """
    if verify_clients is None:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = verify_clients
        context.num_tickets = 0  # a resumed session would skip the check of the certificate
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the CA file may hold an intermediate alone
    if ca_file or ca_folder or ca_pem:
        context.load_verify_locations(ca_file or None, ca_folder or None, ca_pem or None)
    elif verify_clients is None:
        context.load_default_certs()
    return context
