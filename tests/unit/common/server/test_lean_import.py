import subprocess
import sys

import pytest

UNUSED = ("cryptography", "jwt", "scramp", "re2", "http.client", "http.server", "google.protobuf.json_format")


def output_of(program: str) -> str:
    return subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60)


@pytest.mark.parametrize("role", ["broker", "coordinator"])
def test_a_server_does_not_import_what_only_security_and_http_need(role: str) -> None:
    imports = f"import sys, streamkeep_{role}.__main__, streamkeep_common.seams.real.network_server"
    assert output_of(f"{imports}; print([name for name in {UNUSED} if name in sys.modules])") == "[]\n"


def test_other_importers_get_the_whole_library() -> None:
    program = (
        "import streamkeep_common.server.metrics, http.server, prometheus_client; "
        "print(hasattr(prometheus_client.MetricsHandler, 'send_response'), http.server.HTTPServer.__module__)"
    )
    assert output_of(program) == "True http.server\n"
