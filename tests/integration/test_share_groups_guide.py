"""The programs and commands in docs/guides/share-groups.md, on real processes."""

import pytest

from tests.support.documents import Typist

pytestmark = pytest.mark.process


def test_every_block_does_what_it_says(tmp_path):
    typist = Typist(tmp_path, serves_kafka=True)
    try:
        said = typist.follow("docs/guides/share-groups.md")
    finally:
        typist.shell(".venv/bin/streamctl dev stop")

    assert "mails" in said[".venv/bin/streamctl queue describe senders.share.mails"]
