import subprocess
import sys

import pytest

UNUSED = ("cryptography", "jwt", "scramp", "re2", "google.protobuf.json_format", "structlog")


@pytest.mark.parametrize("role", ["broker", "coordinator"])
def test_a_server_does_not_import_what_only_security_or_console_logs_need(role: str) -> None:
    program = (
        f"import sys, streamkeep_{role}.__main__, streamkeep_common.seams.real.network_server; "
        f"print([name for name in {UNUSED} if name in sys.modules])"
    )
    assert subprocess.check_output([sys.executable, "-c", program], text=True, timeout=60) == "[]\n"
