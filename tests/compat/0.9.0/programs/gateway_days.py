"""A reader of the gateway that keeps its cursor, on two days.

    python gateway_days.py monday|tuesday EAST WEST KAFKA

The release ran Monday. Tuesday checks what Monday left, and continues from there.
"""

import json
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

from streamkeep import blocking

DAY, EAST, WEST, KAFKA = sys.argv[1:]


@contextmanager
def running_gateway():
    streamctl = Path(sys.executable).with_name("streamctl")
    command = [streamctl, "gateway", "-b", EAST, "--listen", "127.0.0.1:0", "--grpc-listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            output = ""
            while not (url := re.search(r"http://127\.0\.0\.1:\d+", output)):
                output += (line := process.stdout.readline())
                assert line, output
            yield f"{url[0]}/v1/topics"
        finally:
            process.terminate()


def request(url, body=None):
    with urlopen(url, body) as response:
        return json.load(response)


def monday(topics):
    with blocking.Admin(EAST) as admin:
        for topic in ("news", "bookmarks"):
            admin.create_topic(topic, partitions=1, settings={"retention_ms": -1})
    for value in (b"read", b"unread"):
        request(f"{topics}/news/records", value)
    page = request(f"{topics}/news/records?limit=1&wait_ms=30000")
    request(f"{topics}/bookmarks/records", page["cursor"].encode())


def tuesday(topics):
    (bookmark,) = request(f"{topics}/bookmarks/records?wait_ms=30000")["records"]
    page = request(f"{topics}/news/records?start={bookmark['value']}&wait_ms=30000")
    assert [each["value"] for each in page["records"]] == ["unread"], page


with running_gateway() as base_url:
    {"monday": monday, "tuesday": tuesday}[DAY](base_url)
