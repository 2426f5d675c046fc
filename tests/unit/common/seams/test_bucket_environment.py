"""A bucket follows its files of keys and certificates, and a failed request names its cause."""

import ssl
from base64 import b64encode
from datetime import timedelta
from hashlib import sha256
from ipaddress import ip_address

import pytest
from cryptography import x509

from streamkeep_common.seams.bucket import BucketDeniedError, BucketUnavailableError
from streamkeep_local.certificates import Authority
from tests.support.buckets import open_on_loopback as opened  # noqa: F401
from tests.support.buckets import stand_in, write_keys

# ruff: noqa: F811

URL = "s3://lake/prod"
KEYS = {"AWS_ACCESS_KEY_ID": "first-id", "AWS_SECRET_ACCESS_KEY": "first-secret"}


def with_certificate(authority, **options):
    options.setdefault("names", [x509.IPAddress(ip_address("127.0.0.1"))])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue("store", **options))
    return stand_in(tls=context)


@pytest.mark.parametrize(
    ("url", "old", "new"),
    [
        (URL, KEYS, {"AWS_ACCESS_KEY_ID": "rotated"}),
        (URL, KEYS, {"AWS_SESSION_TOKEN": "rotated"}),
        ("az://lake/prod", {"AZURE_STORAGE_SAS_KEY": "sig=first"}, {"AZURE_STORAGE_SAS_KEY": "sig=rotated"}),
    ],
)
async def test_the_next_request_uses_new_keys_and_its_error_hides_them(url, old, new, opened, tmp_path):
    with stand_in(403, "refused sig=rotated") as (endpoint, requests):
        bucket = opened(url, endpoint, old)
        write_keys(tmp_path / "keys", old | new)
        for request in (bucket.put("a", b"x"), bucket.get("a")):
            with pytest.raises(BucketDeniedError) as refused:
                await request
            assert "rotated" in str(requests[-1]) and "rotated" not in str(refused.value)


@pytest.mark.parametrize("text", [None, "", "AWS_ACCESS_KEY_ID=second\nAWS_SEC"])
async def test_an_unusable_file_leaves_the_previous_keys_in_use_and_a_refusal_says_so(text, opened, tmp_path):
    with stand_in(403) as (endpoint, requests):
        bucket = opened(URL, endpoint, KEYS)
        (tmp_path / "keys").unlink()
        if text is not None:
            (tmp_path / "keys").write_text(text)
        with pytest.raises(BucketDeniedError, match=r"previous keys .* tier_credentials"):
            await bucket.get("a")
    assert "first-id" in requests[0][2]["authorization"]


@pytest.mark.parametrize("is_option", [True, False])
async def test_a_private_ca_is_trusted_once_its_file_has_it(is_option, opened, tmp_path, monkeypatch):
    authority, ca_file = Authority(tmp_path / "own"), Authority(tmp_path / "other").ca_file
    monkeypatch.setenv("AWS_CA_BUNDLE", "" if is_option else str(ca_file))
    with with_certificate(authority) as (endpoint, requests):
        bucket = opened(URL, endpoint, KEYS, f"ca_file={ca_file}" if is_option else "")
        with pytest.raises(BucketUnavailableError, match=r"certificate has an unknown issuer.*ca_file"):
            await bucket.put("a", b"x")
        authority.ca_file.replace(ca_file)
        await bucket.put("a", b"x")
    assert len(requests) == 1


@pytest.mark.parametrize(
    ("options", "cause"),
    [({"names": [x509.DNSName("other")]}, "host name"), ({"lifetime": timedelta(seconds=-5)}, "has expired")],
)
async def test_the_fault_of_a_certificate_is_named(options, cause, opened, tmp_path):
    authority = Authority(tmp_path)
    with with_certificate(authority, **options) as (endpoint, _):
        bucket = opened(URL, endpoint, KEYS, f"ca_file={authority.ca_file}")
        with pytest.raises(BucketUnavailableError, match=cause):
            await bucket.get("a")


async def test_the_fault_of_a_connection_is_named(opened):
    with stand_in() as (endpoint, _), pytest.raises(BucketUnavailableError, match="the proxy refused"):
        await opened(URL, endpoint.replace("http", "https"), KEYS, f"proxy_url={endpoint}").get("a")
    with pytest.raises(BucketUnavailableError, match="refused"):
        await opened(URL, endpoint, KEYS).get("a")


@pytest.mark.parametrize(
    ("name", "reason"), [("absent", "cannot read"), ("keys", "no certificate"), ("malformed", "certificate")]
)
async def test_an_unusable_ca_file_is_refused_only_as_an_option(name, reason, opened, tmp_path, monkeypatch):
    (tmp_path / "malformed").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    monkeypatch.setenv("AWS_CA_BUNDLE", str(tmp_path / name))
    with stand_in() as (endpoint, _):
        await opened(URL, endpoint, KEYS).put("a", b"x")
        with pytest.raises(ValueError, match=reason):
            opened(URL, endpoint, KEYS, f"ca_file={tmp_path / name}")


async def test_a_bucket_that_demands_a_checksum_gets_one_with_the_advised_option(opened):
    body = "<Code>InvalidRequest</Code><Message>Object Lock needs a Content-MD5 header</Message>"
    with stand_in(400, body) as (endpoint, _), pytest.raises(BucketUnavailableError) as refused:
        await opened(URL, endpoint, KEYS).put("a", b"x")
    with stand_in() as (endpoint, requests):
        await opened(URL, endpoint, KEYS, str(refused.value).split()[-1]).put("a", b"x")
    assert requests[0][2]["x-amz-checksum-sha256"] == b64encode(sha256(b"x").digest()).decode()
