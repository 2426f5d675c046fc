"""Other people's programs accept the gateway. `make trial NAME=gateway` adds Go, Java, Chromium and nginx."""

import sys

import pytest

from tests.trials.gateway import guide, tools

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(
        bool(tools.missing("buf", "curl", "grpcurl", "node")) or not tools.NODE_MODULES.exists(),
        reason="run tests/trials/gateway/install.sh",
    ),
]


def test_curl_grpcurl_and_node_print_what_the_guide_says(tmp_path):
    with guide.followed(tmp_path):
        assert "Traceback" not in next(tmp_path.glob(".local/**/gateway-1.log")).read_text()


def test_the_printed_proto_passes_buf_lint_without_any_other_file(tmp_path):
    proto = tools.run(tmp_path, sys.executable, "-m", "streamctl", "gateway", "proto")
    (package := tmp_path / "streamkeep" / "gateway" / "v1").mkdir(parents=True)
    (package / "gateway.proto").write_text(proto)
    assert tools.run(tmp_path, "buf", "lint", BUF_CACHE_DIR=str(tmp_path / "cache")) == ""
