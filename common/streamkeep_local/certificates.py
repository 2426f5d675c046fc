"""A minimal certificate authority for development clusters and for `streamctl cluster prepare`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes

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
    """A certificate authority whose key and certificate are stored in `folder`. Only the owner may read its
    files.

    If it does not exist, it is created under the name `create_as`. If that is None, FileNotFoundError is
    raised instead. Unusable files raise ValueError.
    """

    def __init__(self, folder: Path, *, create_as: str | None = "Streamkeep development CA") -> None:
        self._folder = folder
        self.ca_file = folder / "ca.crt"
        if create_as is not None and not self.ca_file.exists():
            self._create(create_as)
        self._certificate = x509.load_pem_x509_certificate(self.ca_file.read_bytes())
        key_file = folder / "ca.key"
        try:
            key = serialization.load_pem_private_key(key_file.read_bytes(), None)
        except TypeError:
            raise ValueError(f"{key_file} is encrypted") from None
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise ValueError(f"{key_file} is not an elliptic curve key")
        if key.public_key() != self._certificate.public_key():
            raise ValueError(f"{key_file} is not the key of the first certificate in {self.ca_file}")
        self._key = key

    @property
    def expires(self) -> datetime:
        return self._certificate.not_valid_after_utc

    def issue(
        self,
        name: str,
        *,
        names: Sequence[x509.GeneralName] = (),
        usages: Sequence[x509.ObjectIdentifier] = (),
        lifetime: timedelta = LIFETIME,
        folder: Path | None = None,
    ) -> tuple[Path, Path]:
        """Issue a certificate with the common name `name`, the alternative names `names` and the extended key
        usages `usages`. Write it to NAME.crt and its key to NAME.key, in `folder` or else the authority's
        own, and return these two paths.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        draft = _draft(_named(name), self._certificate.subject, key.public_key(), lifetime)
        draft = draft.add_extension(issuer, critical=False)
        if names:
            draft = draft.add_extension(x509.SubjectAlternativeName(names), critical=False)
        if usages:
            draft = draft.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        return _store((folder or self._folder) / f"{name}.crt", draft.sign(self._key, hashes.SHA256()), key)

    def renew(self, path: Path, lifetime: timedelta) -> bool:
        """Replace a certificate by a new one with the same key, names and usages.

        Returns False, and changes nothing, unless this authority has issued it to somebody else.
        """
        old = x509.load_pem_x509_certificate(path.read_bytes())
        if not self.has_issued(old):
            return False
        draft = _draft(old.subject, old.issuer, old.public_key(), lifetime)
        for each in old.extensions:
            if not isinstance(each.value, x509.SubjectKeyIdentifier):
                draft = draft.add_extension(each.value, critical=each.critical)
        write_private(path, draft.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
        return True

    def has_issued(self, certificate: x509.Certificate) -> bool:
        """Return whether this authority has issued the certificate to somebody else."""
        try:
            certificate.verify_directly_issued_by(self._certificate)
        except (ValueError, InvalidSignature):
            return False
        return certificate.subject != certificate.issuer

    def _create(self, name: str) -> None:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        key = ec.generate_private_key(ec.SECP256R1())
        subject = _named(f"{name} {os.urandom(4).hex()}")
        draft = _draft(subject, subject, key.public_key(), LIFETIME)
        draft = draft.add_extension(_SIGNS_CERTIFICATES, critical=True)
        draft = draft.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        _store(self.ca_file, draft.sign(key, hashes.SHA256()), key)


def _store(path: Path, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> tuple[Path, Path]:
    """Write the certificate to `path` and its key beside it, and return both paths.

    The certificate is written last, so that an existing certificate always has its key.
    """
    pem, key_file = serialization.Encoding.PEM, path.with_suffix(".key")
    write_private(
        key_file, key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    write_private(path, certificate.public_bytes(pem))
    return path, key_file


def _named(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(x509.OID_COMMON_NAME, common_name)])


def _draft(
    subject: x509.Name, issuer: x509.Name, key: CertificatePublicKeyTypes, lifetime: timedelta
) -> x509.CertificateBuilder:
    now = datetime.fromtimestamp(real_time(), UTC)  # OpenSSL ignores a test's frozen clock.
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATED)
        .not_valid_after(now + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def write_private(path: Path, data: bytes, *, mode: int = 0o600) -> None:
    """Replace a file atomically by one that only its owner may use."""
    aside = path.with_suffix(".new")
    aside.touch(mode=mode)
    aside.write_bytes(data)
    aside.replace(path)
