"""The helper for Node sends what a program gives it, or refuses it. It never sends something else."""

import asyncio
import json
import os

import pytest

from tests.support.waiting import DEADLINE_S
from tests.trials.gateway import guide, tools

pytestmark = pytest.mark.skipif(
    bool(tools.missing("node")) or not tools.NODE_MODULES.exists(),
    reason="run tests/trials/gateway/install.sh",
)

STORED = {
    "'rice'": b"rice",
    "''": b"",
    "'é'": "é".encode(),
    "{ id: 7, tags: [null] }": b'{"id":7,"tags":[null]}',
    "[1, 2]": b"[1,2]",
    "0": b"0",
    "false": b"false",
    "10n ** 20n": b"100000000000000000000",
    "new Date(0)": b'"1970-01-01T00:00:00.000Z"',
    "Buffer.from([255])": b"\xff",
    "new Uint8Array([1, 2, 3]).subarray(1)": b"\2\3",
    "new Uint8Array([4]).buffer": b"\4",
    "null": None,
}
REFUSED = [
    *(
        f"{{ value: {it} }}"
        for it in ("undefined", "NaN", "() => 1", "Promise.resolve()", "{ a: new Map() }")
    ),
    "{ value: new Date('soon') }",
    "{ value: { at: new Date(NaN) } }",
    "{ key: 'ana' }",
    "{ value: 'a', dueMs: Date.now() + 60000, dueAfterMs: 0 }",
    *(f"{{ value: 'a', partition: {it} }}" for it in ("0.7", "2 ** 32", "'4294967296'")),
    "{ value: 'a', timestampMs: 2n ** 64n + 5n }",
    "{ value: 'a', dueAfter: 5 }",
    "{ value: 'a', dueMs: new Date() }",
    "{ value: 'a', dueAfterMs: '5s' }",
    "{ value: 'a', headers: [{ key: 'trace', value: 'b' }] }",
    "{ value: 'a', headers: [{ value: 'b' }] }",
    "{ value: 'a', headers: { trace: 'b' } }",
    "'a'",
]


async def node(gateway, folder, program):
    """Run a program beside the examples, and return its exit code, output and errors."""
    tools.copy_examples("node", folder)
    (folder / "program.js").write_text(program)
    variables = os.environ | {"PATH": tools.PATH, "GATEWAY_ADDRESS": gateway.grpc_address}
    pipes = dict.fromkeys(("stdout", "stderr"), asyncio.subprocess.PIPE)
    process = await asyncio.create_subprocess_exec("node", "program.js", cwd=folder, env=variables, **pipes)
    try:
        output, errors = await asyncio.wait_for(process.communicate(), DEADLINE_S)
    finally:
        if process.returncode is None:
            process.kill()
    return process.returncode, output.decode(), errors.decode()


async def test_values_are_encoded_or_refused_and_only_null_is_a_tombstone(cluster, gateway, topic, tmp_path):
    program = f"""
    const {{ gateway, publish }} = require('./gateway');
    const bare = require('node:util').promisify(gateway.Publish).bind(gateway), topic = '{topic}';
    const headers = [{{ name: 'trace', value: 'abc' }}];
    (async () => {{
      await publish({{ topic, records: [{", ".join(STORED)}].map(value => ({{ key: 7, value, headers }})) }});
      await bare({{ topic, records: [{{ key: 7, value: {{ id: 8 }}, headers }}] }});
      const outcomes = [{", ".join(REFUSED)}].map(record => publish({{ topic, records: [record] }}));
      console.log(JSON.stringify((await Promise.allSettled(outcomes)).map(each => each.reason?.name)));
    }})();
    """
    code, output, errors = await node(gateway, tmp_path / "node", program)
    assert code == 0, errors
    assert dict(zip(REFUSED, json.loads(output), strict=True)) == dict.fromkeys(REFUSED, "TypeError")
    records = cluster.records(topic)
    assert [each.value for each in records] == [*STORED.values(), b'{"id":8}']
    assert {(each.key, *each.headers) for each in records} == {(b"7", ("trace", b"abc"))}


async def test_a_format_that_the_proto_lacks_is_refused(cluster, gateway, topic, tmp_path):
    program = f"""
    const {{ publish }} = require('./gateway');
    (async () => {{
      for (const valueFormat of ['registry', 'REGISTRY', true, 'FORMAT_UNSPECIFIED', 0]) {{
        const request = {{ topic: '{topic}', valueFormat, records: [{{ value: valueFormat }}] }};
        await publish(request).catch(error => console.log(error.message));
      }}
    }})();
    """
    _, output, errors = await node(gateway, tmp_path / "node", program)
    assert [each.value for each in cluster.records(topic)] == [b"FORMAT_UNSPECIFIED", b"0"], errors
    assert output.count("valueFormat must be one of FORMAT_UNSPECIFIED, FORMAT_REGISTRY") == 3


async def test_a_computed_time_may_have_a_fraction_or_be_over(gateway, topic, tmp_path):
    program = f"""
    const {{ publish, member }} = require('./gateway'), topic = '{topic}', delays = [-5, 0.5];
    publish({{ topic, records: [{{ value: 'a', dueMs: null, dueAfterMs: 1.5, partition: '0' }}] }});
    member({{ topics: [topic], group: undefined, queue: topic }}, async (jobs, answer) => {{
      for await (const {{ ackId }} of jobs) {{
        if (!delays.length) process.exit();
        answer({{ postpones: [{{ ackId, afterMs: delays.pop() }}] }});
      }}
    }});
    """
    code, _, errors = await node(gateway, tmp_path / "node", program)
    assert code == 0, errors


async def test_a_member_cannot_name_both_a_group_and_a_queue(gateway, topic, tmp_path):
    await gateway.publish(topic, b"job")
    program = f"""
    require('./gateway').member({{ topics: ['{topic}'], group: 'a', queue: '{topic}' }}, async jobs => {{
      for await (const job of jobs) process.exit();
    }});
    """
    code, _, errors = await node(gateway, tmp_path / "node", program)
    assert (code, "must not have both group and queue" in errors) == (1, True), errors


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        ("postpones: [{ ackId: job.ackId, dueAfterMs: 5000 }]", "has no field dueAfterMs"),
        ("acks: [job.ackId + 0.5]", "acks[0] must be an integer"),
        ("rejects: [job.ackId]", "rejects[0] must be an object"),
    ],
)
async def test_a_malformed_answer_ends_the_program(gateway, topic, tmp_path, answer, message):
    await gateway.publish(topic, b"job")
    program = f"""
    require('./gateway').member({{ topics: ['{topic}'], queue: '{topic}' }}, async (jobs, answer) => {{
      for await (const job of jobs) answer({{ {answer} }});
    }});
    """
    code, _, errors = await node(gateway, tmp_path / "node", program)
    assert (code, message in errors) == (1, True), errors


async def test_the_guides_worker_postpones_rejects_and_pauses(cluster, admin, gateway, topic, tmp_path):
    await gateway.publish(topic, b"200", b"409", b"400", b"429", partition=0)
    carrier = """
    const fetch = async (_url, { body }) => {
      if (String(body) === '429') process.kill(process.pid, 'SIGTERM');
      return new Response(null, { status: Number(body) });
    };
    """
    program = guide.printed("deliver.js", {"'orders'": repr(topic), "'deliveries'": repr(topic)})
    code, _, errors = await node(gateway, tmp_path / "node", carrier + program)
    assert code == 0, errors
    info = await admin.describe_queue(topic)
    assert (info.acknowledged, info.dead, info.pace.paused_for_ms > 0) == (1, 1, True)
    assert [each.value for each in cluster.records(f"{topic}.dead")] == [b"400"]
