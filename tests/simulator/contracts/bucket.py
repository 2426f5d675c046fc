"""What every bucket promises. Each scenario takes an empty one."""

import asyncio

import pytest

from streamkeep_common.seams.bucket import ObjectDamagedError, ObjectMissingError

NAME = "cluster/backups/2026-12-26T08:00:00Z-4b22.backup"


async def names(bucket, folder=""):
    return [each.name for each in await bucket.list_objects(folder)]


async def an_object_reads_back_whole_and_in_ranges(bucket):
    data = bytes(range(256)) * 24_000  # above the size at which obstore would upload in parts
    await bucket.put(NAME, data)
    assert await bucket.get(NAME) == data
    for start, end in ((0, 1), (1000, 70_000), (len(data) - 1, len(data))):
        part = await bucket.get_range(NAME, start, end)
        assert (type(part), part) == (bytes, data[start:end])
    assert [(each.name, each.size) for each in await bucket.list_objects()] == [(NAME, len(data))]


async def an_empty_object_exists(bucket):
    await bucket.put("empty", b"")
    assert await bucket.get("empty") == b""
    assert await names(bucket) == ["empty"]


async def a_put_can_be_repeated_also_by_several_writers(bucket):
    await asyncio.gather(*(bucket.put(NAME, b"same" * 1000) for _ in range(6)))
    assert await bucket.get(NAME) == b"same" * 1000
    await bucket.put(NAME, b"other")
    assert await bucket.get(NAME) == b"other"
    assert await names(bucket) == [NAME]


async def a_missing_object_is_named(bucket):
    await bucket.put("a/b", b"x")
    for name in (NAME, "a", "a/b/c", "NoSuchBucket/x"):
        with pytest.raises(ObjectMissingError, match=name):
            await bucket.get(name)
        with pytest.raises(ObjectMissingError, match=name):
            await bucket.get_range(name, 0, 1)


async def a_range_is_never_short(bucket):
    await bucket.put(NAME, b"0123456789")
    await bucket.put("empty", b"")
    for name, start, end in ((NAME, 5, 11), (NAME, 10, 11), (NAME, 50, 60), ("empty", 0, 1)):
        with pytest.raises(ObjectDamagedError, match=name):
            await bucket.get_range(name, start, end)


async def listings_are_sorted_and_keep_to_their_folder(bucket):
    stored = ["t/10/b", "t/1/z", "t/1/a", "t/1.x", "t-2/0/a", "top"]
    for name in stored:
        await bucket.put(name, b"x")
    assert await names(bucket) == sorted(stored)
    assert await names(bucket, "t/1") == await names(bucket, "t/1/") == ["t/1/a", "t/1/z"]
    assert await names(bucket, "none") == await bucket.list_folders("none") == []
    assert await bucket.list_folders() == ["t", "t-2"]
    assert await bucket.list_folders("t") == ["1", "10"]


async def deleting_is_idempotent_and_removes_only_one_object(bucket):
    for name in ("a/b/c", "a/d/e"):
        await bucket.put(name, b"x")
    for name in ("a/b/c", "a/b/c", "never/there", "a/d"):
        await bucket.delete(name)
    assert await names(bucket) == ["a/d/e"]
    assert await bucket.list_folders("a") == ["d"]


async def no_name_leads_out_of_the_bucket(bucket):
    for name in ("", "/etc/x", "../x", "a/../../x", "a//b", "a/", ".", "a\\b", "a%2Fb", "a\n", "a.tmp"):
        for request in (bucket.get(name), bucket.delete(name), bucket.put(name, b"x")):
            with pytest.raises(ValueError, match="cannot be the name"):
                await request
    with pytest.raises(ValueError, match="cannot be the name"):
        await bucket.list_objects("..")


SCENARIOS = (
    an_object_reads_back_whole_and_in_ranges,
    an_empty_object_exists,
    a_put_can_be_repeated_also_by_several_writers,
    a_missing_object_is_named,
    a_range_is_never_short,
    listings_are_sorted_and_keep_to_their_folder,
    deleting_is_idempotent_and_removes_only_one_object,
    no_name_leads_out_of_the_bucket,
)
every_scenario = pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda each: each.__name__)
