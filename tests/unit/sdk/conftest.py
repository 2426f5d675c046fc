"""Where servers cannot run, as on Windows, the tests that start a test cluster are skipped."""

import os

import pytest

from streamkeep.testing import failures


@pytest.fixture(scope="package", autouse=True)
def _skip_without_servers():
    with pytest.MonkeyPatch.context() as patch:
        if not hasattr(os, "fork"):
            patch.setattr(failures, "missing_server_extra", lambda: pytest.skip("servers cannot run here"))
        yield
