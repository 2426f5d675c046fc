import pytest

from tests.unit.connectors.files.inbox import Inbox


@pytest.fixture
def inbox(tmp_path):
    return Inbox(tmp_path)
