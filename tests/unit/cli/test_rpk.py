"""The habits of rpk's users are answered with streamctl's own words."""

import pytest

from streamctl.ui import rpk
from tests.support.cli.program import Streamctl


@pytest.mark.parametrize(("theirs", "ours"), rpk.COMMANDS.items())
def test_a_command_of_rpk_is_answered_with_one_that_exists(tmp_path, theirs, ours):
    streamctl = Streamctl(tmp_path)
    assert f"did you mean `streamctl {ours}`?" in streamctl(*theirs.split(), expect=2).err
    streamctl(*ours.split(), "--help")


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("topic list --brokers a:1", "'--bootstrap'"),
        ("topic create a -c retention.ms=1", "'--set'"),
        ("topic create a b", "`streamctl topic apply FILE`"),
    ],
)
def test_the_options_of_rpk_are_answered_too(tmp_path, line, advice):
    assert advice in Streamctl(tmp_path)(*line.split(), expect=2).err
