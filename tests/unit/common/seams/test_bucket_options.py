"""A bucket's options do what they say or are refused, and a volume's own folders hide nothing."""

from unittest.mock import patch

import pytest

from streamkeep_common.seams.bucket import BucketDeniedError
from streamkeep_common.seams.buckets.opening import open_bucket
from streamkeep_common.seams.real.disk import RealDisk

ENDPOINT = "endpoint=http://127.0.0.1:1"


@pytest.fixture
def keys(tmp_path):
    (tmp_path / "keys").write_text("AWS_ACCESS_KEY_ID=tester\nAWS_SECRET_ACCESS_KEY=secret-of-this-test\n")
    return str(tmp_path / "keys")


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("sse_kms_key_id=key", "server_side_encryption=aws:kms"),
        ("sse_kms_key_id=key,server_side_encryption=AES256", "server_side_encryption=aws:kms"),
        ("sse_bucket_key_enabled=true", "server_side_encryption=aws:kms"),
        ("virtual_hosted_style_request=true", "must name the bucket"),
    ],
)
def test_an_option_that_would_be_ignored_or_misdirect_requests_is_refused(keys, options, reason):
    with pytest.raises(ValueError, match=reason):
        open_bucket("s3://archive/prod", options=f"{ENDPOINT},{options}", credentials=keys)


@pytest.mark.parametrize(
    "options",
    [
        f"{ENDPOINT},sse_kms_key_id=key,server_side_encryption=aws:kms",
        f"{ENDPOINT},virtual_hosted_style_request=false",
        f"{ENDPOINT}/archive,virtual_hosted_style_request=true",
    ],
)
async def test_options_that_go_together_are_accepted(keys, options):
    await open_bucket("s3://archive/prod", options=options, credentials=keys).close()


async def test_only_a_file_systems_own_unreadable_folder_is_passed_over(tmp_path):
    bucket, rightly = open_bucket(tmp_path.as_uri()), RealDisk.list_directory

    def list_directory(disk, path):
        if path.name in ("lost+found", "other-cluster"):
            raise PermissionError(13, "Permission denied")
        return rightly(disk, path)

    await bucket.put("cluster/object", b"")
    (tmp_path / "lost+found").mkdir()
    with patch.object(RealDisk, "list_directory", list_directory):
        assert await bucket.list_folders() == ["cluster"]
        (tmp_path / "other-cluster").mkdir()
        with pytest.raises(BucketDeniedError):
            await bucket.list_folders()
    await bucket.close()
