"""The bucket's contract on a real MinIO. These tests fail, and are not skipped, if it is not installed."""

import asyncio
import secrets

import pytest

from streamkeep_common.seams.bucket import BucketDeniedError, BucketUnavailableError
from tests.connectors.s3_server import S3Server
from tests.simulator.contracts.bucket import every_scenario
from tests.support.buckets import open_on_loopback  # noqa: F401
from tests.support.ports import reserve_port


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with S3Server(tmp_path_factory.mktemp("s3")) as server:
        server.create_bucket("archive")
        yield server


@pytest.fixture
def opened(s3, open_on_loopback):  # noqa: F811
    return lambda url, endpoint=s3.endpoint, **keys: open_on_loopback(url, endpoint, s3.credentials | keys)


async def every_request_fails(bucket, kind, match):
    for request in (
        lambda: bucket.put("a", b"x"),
        lambda: bucket.get("a"),
        lambda: bucket.get_range("a", 0, 1),
        lambda: bucket.delete("a"),
        bucket.list_objects,
        bucket.list_folders,
    ):
        with pytest.raises(kind, match=match):
            await request()


@every_scenario
async def test_s3(scenario, opened):
    await scenario(opened(f"s3://archive/{secrets.token_hex(4)}/prod"))


async def test_an_absent_bucket_is_unavailable_and_never_empty(opened):
    await every_request_fails(opened("s3://absent/prod"), BucketUnavailableError, "NoSuchBucket")


async def test_a_stopped_server_is_unavailable(opened):
    bucket = opened("s3://archive/prod", f"http://127.0.0.1:{reserve_port()}")
    await every_request_fails(bucket, BucketUnavailableError, "Connection refused")


async def test_a_repeated_failure_has_the_same_message(opened):
    bucket = opened("s3://archive/prod", f"http://127.0.0.1:{reserve_port()}")
    errors = await asyncio.gather(*(bucket.get("a") for _ in range(3)), return_exceptions=True)
    assert len(set(map(str, errors))) == 1


@pytest.mark.parametrize("key", ["access_key_id", "secret_access_key"])
async def test_a_wrong_key_is_denied(key, opened):
    await every_request_fails(
        opened("s3://archive/prod", **{key: "wrong-key"}), BucketDeniedError, "s3://archive"
    )
