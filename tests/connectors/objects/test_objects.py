"""The objects sink, from a real cluster to a real MinIO."""

import io
import itertools
import json
import tomllib
from contextlib import asynccontextmanager
from urllib.parse import unquote

import pyarrow.parquet as pq
import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, Unavailable
from streamkeep.connect.testing import check, kill_at_every_await, run_once, running
from tests.connectors.objects.gateway import gateway_to
from tests.support.documents import blocks
from tests.support.waiting import until

_numbers = itertools.count()


def define(s3, topic, **config):
    """A connector with a new bucket of the same name."""
    name = f"lake-{next(_numbers)}"
    s3.create_bucket(name)
    store = {
        "url": f"s3://{name}/p",
        "options": s3.options,
        "credentials": s3.credentials,
        "flush_seconds": 0.05,
    }
    return {"name": name, "connector": "objects", "topics": [topic], "config": store | config}


async def fill(cluster, values, topic=None, **options):
    topic = topic or await cluster.topic()
    rows = [json.dumps({"n": value, "side": index % 2}).encode() for index, value in enumerate(values)]
    async with Producer(cluster.bootstrap) as producer:
        await (await producer.send_many(topic, rows, **options))
    return topic


def files_of(s3, definition):
    return {key: data for key, data in s3.objects(definition["name"]).items() if "/.columns/" not in key}


def written(s3, definition):
    rows = []
    for key, data in files_of(s3, definition).items():
        if key.endswith(".parquet"):
            rows += pq.ParquetFile(io.BytesIO(data)).read().to_pylist()
        else:
            rows += map(json.loads, data.splitlines())
    return sorted(row["n"] for row in rows)


@pytest.mark.parametrize("file_format", ["parquet", "jsonl"])
async def test_killed_at_every_await_nothing_is_missing_or_twice(cluster, s3, file_format):
    topic = await fill(cluster, [0, "bad", 1, 2, 3], await cluster.topic(partitions=2), partition=0)
    await fill(cluster, [4], topic, partition=1)
    config = {
        "format": file_format,
        "partition_by": ["side"],
        "flush_records": 4,
        "columns": {"n": "integer"},
    }

    @asynccontextmanager
    async def scenario():
        definition = define(s3, topic, **config)
        yield definition | {"dead_letters": "killed"}
        assert written(s3, definition) == [0, 1, 2, 3, 4]

    kills = await kill_at_every_await(cluster.bootstrap, scenario)
    print(f"{kills} kills")
    assert kills > 20


async def test_half_a_range_is_finished_with_its_old_layout_though_more_records_came(cluster, s3):
    topic = await fill(cluster, [0, 1, 2])
    with gateway_to(s3, 503, stores_anyway=True) as gateway:
        definition = define(s3, topic, partition_by=["side"], options={"endpoint": gateway.endpoint})
        for _ in ("the folder's columns", "the first file"):
            with pytest.raises(Unavailable):
                await run_once(cluster.bootstrap, definition)
    assert written(s3, definition) == [0, 2]
    await fill(cluster, [3], topic)
    definition["config"] |= {"partition_by": ["day"], "format": "jsonl", "options": s3.options}
    await run_once(cluster.bootstrap, definition)
    assert written(s3, definition) == [0, 1, 2, 3]


async def test_a_bucket_that_is_gone_is_named_and_waited_for(cluster, s3):
    topic = await fill(cluster, [0])
    definition = define(s3, topic) | {"dead_letters": "gone"}
    async with running(cluster.bootstrap, definition) as run:
        await until(lambda: run.statuses[0].records == 1)
        s3.remove_bucket(definition["name"])
        await fill(cluster, [1, 2], topic)
        assert "bucket does not exist" in str(await run.wait_for("retrying"))
        s3.create_bucket(definition["name"])
        await until(lambda: written(s3, definition) == [1, 2])
    assert await cluster.records("gone") == []


@pytest.mark.parametrize(("status", "stores_anyway"), [(503, False), (503, True), (409, False)])
async def test_an_endpoint_that_fails_for_a_while_costs_no_record(cluster, s3, status, stores_anyway):
    topic = await fill(cluster, [0, 1])
    with gateway_to(s3, status, stores_anyway=stores_anyway) as gateway:
        definition = define(s3, topic, options={"endpoint": gateway.endpoint}) | {"dead_letters": "failing"}
        async with running(cluster.bootstrap, definition) as run:
            assert "cannot write to s3://" in str(await run.wait_for("retrying"))
            await fill(cluster, [2], topic)
            await until(lambda: len(gateway.requests) > 6)
            gateway.status = None
            await until(lambda: run.statuses[0].records == 3)
    assert (written(s3, definition), await cluster.records("failing")) == ([0, 1, 2], [])


async def test_a_row_that_does_not_fit_stops_the_sink_or_becomes_a_dead_letter(cluster, s3):
    definition = define(s3, await fill(cluster, [1, "many", 2]), columns={"n": "integer"})
    with pytest.raises(Refused, match=r"offset 1 .*'n' does not fit the type integer"):
        await run_once(cluster.bootstrap, definition)
    await run_once(cluster.bootstrap, definition | {"dead_letters": "misfits"})
    assert written(s3, definition) == [1, 2]
    assert [json.loads(each.value)["n"] for each in await cluster.records("misfits")] == ["many"]


async def test_values_stay_one_segment_of_the_key(cluster, s3):
    values = ["../../x", "..", "/", "a b?#%2F", "ë\0", ""]
    definition = define(s3, topic := await fill(cluster, values), partition_by=["n"])
    await run_once(cluster.bootstrap, definition)
    folders = {tuple(map(unquote, key.split("/")[:-1])) for key in files_of(s3, definition)}
    assert folders == {("p", topic, f"n={value}") for value in values}


async def test_the_settings_in_the_guide_work(cluster, s3, monkeypatch):
    for name, value in {
        "S3_ENDPOINT": s3.endpoint,
        "S3_KEY": s3.access_key,
        "S3_SECRET": s3.secret_key,
    }.items():
        monkeypatch.setenv(name, value)
    s3.create_bucket("lake")
    await cluster.create_topic("orders", partitions=1)
    await fill(cluster, [1], "orders")
    await run_once(
        cluster.bootstrap, definition := tomllib.loads(blocks("docs/guides/connect-objects.md")[0].text)
    )
    assert written(s3, definition) == [1]


async def test_check_finds_a_wrong_password_and_a_missing_bucket(cluster, s3):
    topic = await cluster.topic()
    await check(cluster.bootstrap, define(s3, topic))
    with pytest.raises(Unavailable, match="SignatureDoesNotMatch"):
        await check(
            cluster.bootstrap, define(s3, topic, credentials=s3.credentials | {"secret_access_key": "wrong"})
        )
    with pytest.raises(Unavailable, match="NoSuchBucket"):
        await check(cluster.bootstrap, define(s3, topic, url="s3://missing"))


def azure(endpoint):
    options = {"endpoint": endpoint, "account_name": "a"}
    return {"url": "az://lake/p", "options": options, "credentials": {"account_key": "c2VjcmV0"}}


def google(endpoint):
    account = {
        "gcs_base_url": endpoint,
        "disable_oauth": True,
        "client_email": "",
        "private_key": "",
        "private_key_id": "",
    }
    options = {"allow_http": True, "skip_signature": True}
    return {
        "url": "gs://lake/p",
        "options": options,
        "credentials": {"service_account_key": json.dumps(account)},
    }


@pytest.mark.parametrize(
    ("store", "condition"), [(azure, "If-None-Match"), (google, "x-goog-if-generation-match")]
)
async def test_azure_and_gcs_are_sent_a_conditional_upload(cluster, s3, store, condition):
    """This checks only the request: the endpoint is a stand-in, in which the sink must not list files."""
    topic = await fill(cluster, [7])
    with gateway_to(s3, 200) as gateway:
        config = store(gateway.endpoint) | {"format": "jsonl", "on_second_copy": "append"}
        await run_once(cluster.bootstrap, define(s3, topic, **config))
    ((path, headers, body),) = gateway.requests
    assert unquote(path).startswith(f"/lake/p/{topic}/") and condition in headers
    assert json.loads(body)["n"] == 7
