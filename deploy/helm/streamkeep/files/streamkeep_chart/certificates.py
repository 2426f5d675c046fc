"""Creates and inspects X.509 certificates, as the files `tls.crt`, `tls.key` and `ca.crt` of a secret."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from ipaddress import ip_address

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from streamkeep_chart.plan import JobError

CA_LIFETIME = timedelta(days=3650)
LIFETIME = timedelta(days=365)
RENEW_BEFORE = timedelta(days=120)
CLOCK_SKEW = timedelta(hours=1)
PEM = serialization.Encoding.PEM

Files = Mapping[str, bytes]


def new_ca(name: str, now: datetime) -> Files:
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = (
        _builder(name, key, now, CA_LIFETIME)
        .issuer_name(_subject(name))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(is_ca=True), critical=True)
        .sign(key, hashes.SHA256())
    )
    return _files(certificate, key, certificate.public_bytes(PEM))


def issue(ca: Files, role: str, names: Sequence[str], now: datetime) -> Files:
    """Return a certificate for the principal `User:role`. With `names`, it is also a server's."""
    issuer = x509.load_pem_x509_certificate(ca["tls.crt"])
    issuer_key = serialization.load_pem_private_key(ca["tls.key"], password=None)
    if not isinstance(issuer_key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise JobError("the CA's key must be an ECDSA or RSA key")
    key = ec.generate_private_key(ec.SECP256R1())
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH, *([ExtendedKeyUsageOID.SERVER_AUTH] if names else [])]
    authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    builder = (
        _builder(role, key, now, LIFETIME)
        .issuer_name(issuer.subject)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(is_ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(authority, critical=False)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(map(_general, names)), critical=False)
    return _files(builder.sign(issuer_key, hashes.SHA256()), key, ca["tls.crt"])


def is_current(files: Files, names: Iterable[str], now: datetime) -> bool:
    """Return whether the certificate has exactly these names, and is not due for renewal."""
    certificate = x509.load_pem_x509_certificate(files["tls.crt"])
    return _names(certificate) == set(names) and certificate.not_valid_after_utc - now > RENEW_BEFORE


def missing_names(files: Files, names: Iterable[str]) -> list[str]:
    """Return the names for which clients would reject the certificate."""
    listed = _names(x509.load_pem_x509_certificate(files["tls.crt"]))
    return [name for name in names if not listed & {name, f"*.{name.partition('.')[2]}"}]


def _names(certificate: x509.Certificate) -> set[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return set()
    return {str(each.value).lower() for each in names}


def _general(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _subject(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _builder(
    name: str, key: ec.EllipticCurvePrivateKey, now: datetime, lifetime: timedelta
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(_subject(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(now + lifetime)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _files(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey, ca: bytes) -> Files:
    private = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return {"tls.crt": certificate.public_bytes(PEM), "tls.key": private, "ca.crt": ca}
