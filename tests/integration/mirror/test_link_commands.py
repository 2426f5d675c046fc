"""`streamctl mirror run`, `status`, `list` and `delete` between two secured clusters, with the two roles."""

import os
import re
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from urllib.request import urlopen

import pytest

from streamctl.errors import ExitCode
from streamctl.shapes import SHAPES
from streamkeep import errors
from streamkeep.mirror import Endpoint, LinkConfig
from streamkeep.mirror.link import open_source
from streamkeep.testing import Cluster
from tests.support.cli.conforming import faults
from tests.support.cli.program import TIMEOUT_S, Streamctl
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

PASSWORD = "correct horse battery"
ROLES = {"east": "mirror-source", "west": "mirror-destination"}
LINK = """
name = "dr"
topics = ["shop.*"]

[source]
context = "east-link"
password = "${{file:{home}/password}}"

[destination]
bootstrap = "{bootstrap}"
ca_file = "{ca_file}"
user = "link"
password_file = "{home}/password"
"""


@pytest.fixture(scope="module")
def regions(tmp_path_factory):
    """streamctl with a super user's context for each cluster, and the clusters. Each has the user `link`."""
    streamctl = Streamctl(tmp_path_factory.mktemp("mirror"))
    (streamctl.home / "password").write_text(f"{PASSWORD}\n")
    with Cluster(secure=True, kafka=True) as east, Cluster(secure=True) as west:
        for name, cluster in (("east", east), ("west", west)):
            tls, context = cluster.tls, ("--context", name)
            trust = (cluster.bootstrap, "--ca-file", os.fspath(tls.ca_file))
            identity = (
                "--certificate-file",
                os.fspath(tls.certificate_file),
                "--key-file",
                os.fspath(tls.key_file),
            )
            streamctl("context", "add", name, *trust, *identity)
            streamctl("context", "add", f"{name}-link", *trust, "--user", "link")
            streamctl(
                "user", "create", "link", "--new-password-file", str(streamctl.home / "password"), *context
            )
            grant = ("--role", ROLES[name], "--topic", "shop.", "--group", "shop.", "--prefix")
            streamctl("acl", "add", "User:link", *grant, *context)
        streamctl("topic", "create", "shop.orders", "--partitions", "1", "--context", "east")
        streamctl.produce("shop.orders", b"a\nb\nc\n", "--context", "east")
        yield streamctl, east, west


@contextmanager
def running(streamctl, *arguments):
    with streamctl.start("mirror", "run", *arguments, stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for(check):
    """Like `eventually`, for commands, which run an event loop of their own."""
    deadline_s = time.perf_counter() + TIMEOUT_S
    while time.perf_counter() < deadline_s:
        with suppress(AssertionError):
            return check()
        time.sleep(0.2)
    return check()


def test_a_link_runs_with_its_roles_reports_its_status_and_ends_at_ctrl_c(regions):
    streamctl, _, west = regions
    file, there = streamctl.home / "link.toml", ("--context", "west")
    file.write_text(LINK.format(home=streamctl.home, bootstrap=west.bootstrap, ca_file=west.tls.ca_file))
    streamctl(
        "consume", "shop.orders", "--group", "shop.billing", "-O", "start", "-c", "2", "--context", "east"
    )
    streamctl("mirror", "status", "dr", *there, expect=ExitCode.NOT_FOUND)
    with running(streamctl, str(file), "--metrics-listen", "127.0.0.1:0") as link:
        url = re.search(r"http://\S+", link.stderr.readline())[0]
        status = wait_for(
            lambda: streamctl("mirror", "status", "dr", "--max-lag", "1m", "-o", "json", *there)
        )
        assert not list(faults(status.json, SHAPES["mirror status"]))
        assert not list(faults(streamctl("mirror", "list", "-o", "json", *there).json, SHAPES["mirror list"]))
        assert re.search(rb"shop.orders +copying +1 ", streamctl("mirror", "status", "dr", *there).out)
        wait_for(lambda: streamctl("group", "lag", "shop.billing", *there))
        assert streamctl("consume", "shop.orders", "--group", "shop.billing", "-c", "1", *there).out == b"c\n"

        def has_metrics():
            with urlopen(url, timeout=TIMEOUT_S) as response:
                metrics = response.read().decode()
            assert 'streamkeep_mirror_link_topics{link="dr",state="copying"} 1.0' in metrics
            assert re.search(r'copied_bytes_total{link="dr",topic="shop.orders"} [1-9]', metrics)

        wait_for(has_metrics)
        assert "link dr is running" in streamctl("mirror", "delete", "dr", *there, expect=1).err
        link.send_signal(signal.SIGINT)
        log = link.communicate(timeout=TIMEOUT_S)[1]
    assert link.returncode == ExitCode.INTERRUPTED
    assert "Traceback" not in log and PASSWORD not in log
    wait_for(
        lambda: streamctl("mirror", "status", "dr", "--max-lag", "600", *there, expect=ExitCode.UNHEALTHY)
    )
    deleted = streamctl("mirror", "delete", "dr", "--delete-topics", "--yes", "-o", "json", *there).json
    assert deleted == {"name": "dr", "deleted_topics": ["shop.orders"]}


async def test_a_kafka_source_logs_in_with_its_properties_and_reports_a_wrong_password(regions):
    _, east, west = regions

    async def describe(password):
        properties = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": os.fspath(east.tls.ca_file),
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.username": "link",
            "sasl.password": password,
        }
        source = Endpoint(f"kafka://{east.kafka_bootstrap}", kafka=properties)
        config = LinkConfig(name="k", source=source, destination=Endpoint(west.bootstrap), topics=("*",))
        async with open_source(config) as opened:
            return list((await opened.describe()).topics)

    async def is_refused():
        with pytest.raises(errors.AuthenticationFailedError):
            await describe("wrong password")

    assert await eventually(lambda: describe(PASSWORD)) == ["shop.orders"]
    await eventually(is_refused)


@pytest.mark.parametrize(
    ("text", "arguments", "message"),
    [
        ('source = "nowhere"', (), "there is no context 'nowhere'"),
        ('source = "kafka://127.0.0.1:22001"', ("--reverse",), "a link cannot copy to Kafka"),
        ('source = "127.0.0.1:22001"\ntopic = 1', (), "`topic` is not a setting; did you mean `topics`?"),
    ],
)
def test_a_mistake_in_the_link_file_is_named_before_anything_connects(tmp_path, text, arguments, message):
    file = tmp_path / "link.toml"
    file.write_text(f'name = "dr"\ndestination = "127.0.0.1:22002"\ntopics = ["*"]\n{text}')
    code = ExitCode.NOT_FOUND if "context" in message else ExitCode.USAGE
    assert message in Streamctl(tmp_path)("mirror", "run", str(file), *arguments, expect=code).err
