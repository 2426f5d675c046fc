"""Prints what the commands and the gateway's options of 0.5.0 answer.

It names the members that it prints, because a later release may add others.
"""

import json
import subprocess
from queue import SimpleQueue
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import grpc

from streamkeep.gateway.v1 import gateway_pb2 as messages
from streamkeep.gateway.v1.gateway_pb2_grpc import GatewayServiceStub
from streamkeep.testing import Cluster

AT_MS, DAY_MS = 1_711_924_200_000, 86_400_000


def streamctl(command, *members, stdin=b""):
    arguments = ["streamctl", "-b", shop.bootstrap, "-o", "json", *command.split()]
    done = subprocess.run(arguments, input=stdin, stdout=subprocess.PIPE, check=False)
    answer = json.loads(done.stdout) if members else {}
    print(command, done.returncode, json.dumps({name: answer[name] for name in members}))


def http(path, body=None):
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"{shop.gateway_url}/v1/topics/{path}", data, {"Content-Type": "application/json"})
    try:
        response = urlopen(request)
    except HTTPError as error:
        response = error
    with response:
        answer = json.load(response)
    records = [(it["value"], [each["name"] for each in it["headers"]]) for it in answer.get("records", ())]
    print(request.get_method(), path, response.status, answer.get("code") or records)


def show_commands():
    streamctl("produce jobs --due 3d", stdin=b"later\n")
    streamctl("queue create mailing --topic jobs")
    streamctl("queue alter mailing --order key --delay 1s --dead-letters jobs.failed", "queue")
    streamctl("queue describe mailing", "order", "delay_ms", "dead_letters")
    streamctl("cluster set-aside", "enabled", "brokers", "taken_back")
    streamctl("broker take-back 9")
    streamctl("cluster set-aside off", "enabled", "brokers", "taken_back")


def show_routes():
    records = [
        {"value": "tea", "timestamp_ms": AT_MS},
        {"value": "jam", "timestamp_ms": AT_MS + DAY_MS, "due_ms": AT_MS},
    ]
    http("orders/batches", {"records": records})
    http(f"orders/records?due_after_ms={DAY_MS}&source=till&ignore=source", 3)
    http(f"orders/records?due_after_ms={400 * DAY_MS}", 4)
    http(f"orders/records?start_time_ms={AT_MS + 1}&limit=1&wait_ms=30000")
    http("orders/records?start_offset=0:2&wait_ms=30000")
    http("orders/records?start_offset=0:9")


def show_read(gateway):
    request = messages.ReadRequest(topic="orders", start_offsets=[messages.Position(partition=0, offset=1)])
    values = []
    for response in gateway.Read(request):
        values += [each.value for each in response.records]
        if response.caught_up:
            break
    print("Read until caught_up", values)


def show_drain(gateway):
    join = messages.Join(topics=["orders"], group="billing", max_unacked=1, reset="latest", client_id="till")
    requests, values = SimpleQueue(), []
    requests.put(messages.ConsumeRequest(join=join))
    responses = gateway.Consume(iter(requests.get, None))
    for record in (each for response in responses for each in response.records):
        values.append(record.value)
        requests.put(messages.ConsumeRequest(drain=True))
        requests.put(messages.ConsumeRequest(acks=[record.ack_id]))
    requests.put(None)
    print("Consume and drain", values, responses.code().name)


with Cluster(processes=True, gateway=True) as shop, grpc.insecure_channel(shop.gateway_grpc) as channel:
    for topic in ("jobs", "orders"):
        shop.create_topic(topic, partitions=1, settings={"retention_ms": "-1"})
    show_commands()
    show_routes()
    show_read(GatewayServiceStub(channel))
    show_drain(GatewayServiceStub(channel))
