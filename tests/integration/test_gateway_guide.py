"""Other people's programs accept the gateway. `make trial NAME=gateway` adds Go, Java and Chromium."""

import sys

import pytest

from tests.support.release import RELEASE, unpack
from tests.trials.gateway import guide, handlers, production, tools

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(
        bool(tools.missing("buf", "curl", "grpcurl", "node"))
        or not (tools.NODE_MODULES.exists() and tools.NGINX.exists()),
        reason="run tests/trials/gateway/install.sh",
    ),
]


def test_curl_grpcurl_and_node_print_what_the_guide_says(tmp_path):
    with guide.followed(tmp_path) as reader:
        assert reader.created_topic()["partitions"] == 3
        reader.shell("node publish.js")
        assert reader.lags() == (1, 1)
        assert "Traceback" not in next(tmp_path.glob(".local/**/gateway-1.log")).read_text()


@pytest.mark.parametrize("name", ["publish.js", "consume.js", "work.js"])
def test_the_guide_shows_the_examples(name):
    assert guide.printed(name) == (tools.EXAMPLES / "node" / name).read_text()


def test_the_examples_for_node_serve_handlers_that_fail_block_and_restart(tmp_path):
    with production.started(tmp_path, brokers=1) as site:
        handlers.judge(site, ["node"], handlers.SHORT)
        assert not any("Traceback" in each.errors for each in site.gateways)


def test_the_proto_breaks_no_client_of_the_last_release(tmp_path):
    unpack(RELEASE, tmp_path, "*gateway.proto")
    (released,) = tmp_path.rglob("gateway.proto")
    command = ("buf", "breaking", tools.PROTO.parent, "--against", released.parent)
    assert tools.run(tmp_path, *command, BUF_CACHE_DIR=str(tmp_path / "cache")) == ""


def test_the_printed_proto_passes_buf_lint_without_any_other_file(tmp_path):
    proto = tools.run(tmp_path, sys.executable, "-m", "streamctl", "gateway", "proto")
    (package := tmp_path / "streamkeep" / "gateway" / "v1").mkdir(parents=True)
    (package / "gateway.proto").write_text(proto)
    assert tools.run(tmp_path, "buf", "lint", BUF_CACHE_DIR=str(tmp_path / "cache")) == ""
