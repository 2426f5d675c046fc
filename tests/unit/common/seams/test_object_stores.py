"""How object stores are configured and asked. Requests go only to stand-ins on loopback, always with keys."""

import asyncio
import json
import threading
import traceback

import pytest

from streamkeep_common.bucket_urls import checked_bucket_url
from streamkeep_common.seams.bucket import BucketDeniedError, BucketUnavailableError, ObjectMissingError
from streamkeep_common.seams.buckets.configuration import check_credentials, configure, parse_options
from tests.support.buckets import open_on_loopback as opened  # noqa: F401
from tests.support.buckets import stand_in

# ruff: noqa: F811

SECRET = "c2VjcmV0c2VjcmV0"
SERVICE_ACCOUNT = {"private_key": "", "private_key_id": SECRET, "client_email": "a@b", "disable_oauth": True}
STORES = [
    ("s3://lake/prod", {"AWS_ACCESS_KEY_ID": "own-id", "AWS_SECRET_ACCESS_KEY": SECRET}),
    ("az://lake/prod", {"AZURE_STORAGE_ACCOUNT_KEY": SECRET}),
    ("az://lake/prod", {"AZURE_STORAGE_SAS_KEY": f"sv=1&sig={SECRET}"}),
]
every_store = pytest.mark.parametrize(("url", "keys"), STORES)


def configured(scheme, environment, *, is_machine=False, key_file=None):
    return configure(scheme, "", key_file=key_file, environment=environment, is_machine=is_machine)


@pytest.mark.parametrize(
    ("scheme", "environment"),
    [
        ("s3", {}),
        ("s3", {"AWS_ACCESS_KEY_ID": "id"}),
        ("s3", {"AWS_ACCESS_KEY_ID": "", "AWS_SECRET_ACCESS_KEY": " "}),
        ("s3", {"AWS_SESSION_TOKEN": "token", "AWS_PROFILE": "default"}),
        ("gs", {}),
        ("gs", {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"}),
        ("az", {}),
        ("az", {"AZURE_CLIENT_ID": "id", "AZURE_TENANT_ID": "tenant"}),
    ],
)
def test_without_keys_a_store_is_configured_only_if_the_machines_identity_is_asked_for(scheme, environment):
    with pytest.raises(ValueError, match="tier_credentials=machine"):
        configured(scheme, environment)
    assert configured(scheme, environment, is_machine=True).options == {}


def test_the_environment_cannot_turn_azures_keys_into_the_machines_identity():
    environment = {"AZURE_STORAGE_ACCOUNT_KEY": SECRET, "AZURE_CREDENTIAL_TYPE": "managed_identity"}
    assert configured("az", environment).options["credential_type"] == "access_key"


def test_googles_key_is_passed_explicitly_and_never_shown():
    key = json.dumps(SERVICE_ACCOUNT)
    configuration = configured("gs", {"GOOGLE_SERVICE_ACCOUNT_KEY": key})
    assert configuration.options == {"service_account_key": key}
    assert SECRET not in repr(configuration)


def test_a_file_without_keys_does_not_fall_back_to_the_environment():
    with pytest.raises(ValueError, match="its file has no keys"):
        configured("s3", STORES[0][1], key_file="# none yet\n")


@pytest.mark.parametrize(
    ("check", "text"),
    [
        (checked_bucket_url, f"s3://id:{SECRET}@lake/prod"),
        (checked_bucket_url, f"s3://id:a/{SECRET}@lake/prod"),
        (checked_bucket_url, f"az://lake/prod?sig={SECRET}"),
        (checked_bucket_url, f"https://lake/{SECRET}"),
        (checked_bucket_url, f"s3://lake/../{SECRET}"),
        (checked_bucket_url, f"file://{SECRET}"),
        (parse_options, f"secret_access_key={SECRET}"),
        (parse_options, f"{SECRET}=="),
        (parse_options, SECRET),
        (parse_options, f"endpoint=https://id:{SECRET}@host"),
        (parse_options, f"proxy_url=http://id:{SECRET}@host"),
        (check_credentials, f"access_key_id=id,secret_access_key={SECRET}"),
        (check_credentials, SECRET),
    ],
)
def test_a_secret_in_the_wrong_place_is_refused_and_not_repeated(check, text):
    with pytest.raises(ValueError, match=r"URL|tier_") as refused:
        check(text)
    assert SECRET not in str(refused.value)


def test_a_bucket_has_one_spelling():
    assert checked_bucket_url("s3://lake/prod/") == "s3://lake/prod"
    assert checked_bucket_url("file:///mnt//my archive/") == "file:///mnt/my%20archive"
    assert checked_bucket_url("file:///mnt/my%20archive") == "file:///mnt/my%20archive"


@every_store
async def test_a_large_object_is_one_plain_put_to_the_configured_endpoint(url, keys, opened, monkeypatch):
    with stand_in() as (endpoint, requests), stand_in() as (elsewhere, strays):
        for name in ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AZURE_ENDPOINT"):
            monkeypatch.setenv(name, elsewhere)
        await opened(url, endpoint, keys).put("a/b", bytes(12 << 20))
    [(method, path, headers)] = requests
    assert (method, path.partition("?")[0], strays) == ("PUT", "/lake/prod/a/b", [])
    assert "if-none-match" not in headers


async def test_the_environments_session_token_is_not_sent_with_the_files_key(opened, monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"):
        monkeypatch.setenv(name, "other")
    with stand_in() as (endpoint, requests):
        await opened(STORES[0][0], endpoint, STORES[0][1]).put("a", b"x")
    [(_, _, headers)] = requests
    assert "own-id" in headers["authorization"]
    assert "x-amz-security-token" not in headers


@every_store
@pytest.mark.parametrize(
    ("status", "kind"),
    [(503, BucketUnavailableError), (404, BucketUnavailableError), (403, BucketDeniedError)],
)
async def test_a_failed_request_is_sent_once_and_its_error_has_no_key(url, keys, status, kind, opened):
    with stand_in(status, "refused " + " and ".join(keys.values())) as (endpoint, requests):
        bucket = opened(url, endpoint, keys)
        with pytest.raises(kind, match="lake/prod/NoSuchKey") as failed:
            await bucket.get("NoSuchKey")
    assert len(requests) == 1
    assert SECRET not in "".join(traceback.format_exception(failed.value)) + repr(bucket)


async def test_no_thread_of_the_library_calls_into_python(opened, monkeypatch):
    """Such a thread cannot be joined, and aborts the process if the interpreter exits meanwhile."""
    loop, callers = asyncio.get_running_loop(), set()
    wake = loop.call_soon_threadsafe

    def recorded(*arguments, **options):
        callers.add(threading.current_thread())
        return wake(*arguments, **options)

    monkeypatch.setattr(loop, "call_soon_threadsafe", recorded)
    with stand_in() as (endpoint, _):
        bucket = opened(STORES[0][0], endpoint, STORES[0][1])
        await bucket.put("a", b"x")
        await bucket.close()
    assert [(each.name, each.is_alive()) for each in callers] == [("bucket", False)]


async def test_azure_names_a_missing_object(opened):
    with stand_in(404, "<Error><Code>BlobNotFound</Code><Message>No.</Message></Error>") as (endpoint, _):
        bucket = opened(STORES[1][0], endpoint, STORES[1][1])
        with pytest.raises(ObjectMissingError, match="az://lake/prod/a"):
            await bucket.get("a")
