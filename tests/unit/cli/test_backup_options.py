"""Options that do not say what to prune or to restore are refused before anything is read."""

import pytest
from click.testing import CliRunner

from streamctl.main import cli


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("prune", "say which copies"),
        ("prune --keep 0", "--keep"),
        ("prune --older-than 30", "needs a unit"),
        ("restore --topic t --topic-id 7", "--topic-id"),
        (f"restore --topic-id {'0' * 32}", "exactly one --topic"),
        ("restore --from-manifests", "needs --topic"),
        ("restore --from-manifests --topic t --at -1h", "--name or --at"),
    ],
)
def test_an_ambiguous_choice_is_a_usage_error(line, reason, tmp_path):
    result = CliRunner().invoke(cli, ["backup", *line.split(), tmp_path.as_uri()])
    assert result.exit_code == 2 and reason in result.stderr
