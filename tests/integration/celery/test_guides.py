"""The guides' examples of Celery print what the guides say."""

import shutil
import subprocess
import sys
from contextlib import ExitStack

import pytest

from tests.support.celery_peers import is_listening
from tests.support.documents import TIMEOUT_S, blocks
from tests.support.web_services import Service, until

pytestmark = pytest.mark.process


def from_title(guide, title):
    """Return a program, the commands that serve it, some requests and their output."""
    shown = blocks(guide)
    first = [each.title for each in shown].index(title)
    return shown[first : first + 4]


@pytest.mark.skipif(not shutil.which("curl"), reason="the guide uses curl")
def test_the_guides_print_the_results_of_their_tasks(tmp_path):
    guide = "docs/guides/from-celery.md"
    with ExitStack() as stack:
        service = Service(guide, tmp_path, stack)
        for program, servers, requests, output in (
            from_title(guide, "mailer.py"),
            from_title("docs/guides/fastapi.md", "reports.py"),
        ):
            service.typist.write(program)
            for line in servers.commands():
                service.start(line)
            if "uvicorn" in servers.text:
                until(lambda: is_listening(service.port))
            (line,) = (each.replace(":8000", f":{service.port}") for each in requests.commands())
            assert service.typist.shell(f"export no_proxy=127.0.0.1; {line}") == output.text


def test_the_test_in_the_fastapi_guide_passes(tmp_path):
    for block in blocks("docs/guides/fastapi.md"):
        if block.title in ("reports.py", "test_reports.py"):
            (tmp_path / block.title).write_text(block.text)
    command = [sys.executable, "-m", "pytest", "test_reports.py"]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
