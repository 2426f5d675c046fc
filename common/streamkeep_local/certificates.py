"""A minimal certificate authority that issues the TLS certificates of a local development cluster."""

from __future__ import annotations

import os
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from streamkeep_common.frozen_clocks import real_time

LIFETIME: Final = timedelta(days=3_650)
LOOPBACK: Final = (x509.DNSName("localhost"), x509.IPAddress(ip_address("127.0.0.1")))

_BACKDATED: Final = timedelta(days=1)
_SIGNS_CERTIFICATES: Final = x509.KeyUsage(
    digital_signature=False,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


class Authority:
    """A certificate authority whose key and certificates are stored in `folder`. It is created if it does not
    exist. Only the owner may read its files.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.ca_file = folder / "ca.crt"
        if not self.ca_file.exists():
            self._create()
        self._subject = x509.load_pem_x509_certificate(self.ca_file.read_bytes()).subject
        key = serialization.load_pem_private_key((folder / "ca.key").read_bytes(), None)
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError(f"{folder / 'ca.key'} is not an elliptic curve key")
        self._key = key

    def issue(
        self, name: str, *, names: Sequence[x509.GeneralName] = (), lifetime: timedelta = LIFETIME
    ) -> tuple[Path, Path]:
        """Issue a certificate with the common name `name` and the alternative names `names`. Write it to
        NAME.crt and its key to NAME.key, and return these two paths.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        draft = _draft(_named(name), self._subject, key, lifetime).add_extension(issuer, critical=False)
        if names:
            draft = draft.add_extension(x509.SubjectAlternativeName(names), critical=False)
        return self._store(name, draft.sign(self._key, hashes.SHA256()), key)

    def _create(self) -> None:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        key = ec.generate_private_key(ec.SECP256R1())
        subject = _named(f"Streamkeep development CA {os.urandom(4).hex()}")
        draft = _draft(subject, subject, key, LIFETIME).add_extension(_SIGNS_CERTIFICATES, critical=True)
        draft = draft.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        self._store("ca", draft.sign(key, hashes.SHA256()), key)

    def _store(
        self, name: str, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey
    ) -> tuple[Path, Path]:
        """Write NAME.key and then NAME.crt, and return the paths of the certificate and the key.

        The certificate is written last, so that an existing certificate always has its key.
        """
        pem, certificate_file = serialization.Encoding.PEM, self._folder / f"{name}.crt"
        key_file = certificate_file.with_suffix(".key")
        _write(
            key_file, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        )
        _write(certificate_file, certificate.public_bytes(pem))
        return certificate_file, key_file


def _named(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.OID_COMMON_NAME, common_name)])


def _draft(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, lifetime: timedelta
) -> x509.CertificateBuilder:
    now = datetime.fromtimestamp(real_time(), UTC)  # OpenSSL ignores a test's frozen clock.
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATED)
        .not_valid_after(now + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _write(path: Path, data: bytes) -> None:
    aside = path.with_suffix(".new")
    aside.touch(mode=0o600)
    aside.write_bytes(data)
    aside.replace(path)
