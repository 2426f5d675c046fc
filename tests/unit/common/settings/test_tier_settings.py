"""A key that is put into a broker's tier settings by mistake is refused, and is not repeated."""

import pytest

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.settings import BROKER_SETTINGS


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("tier_options", "secret_access_key=hunter2"),
        ("tier_options", "endpoint=https://me:hunter2@host"),
        ("tier_credentials", "AWS_SECRET_ACCESS_KEY=hunter2"),
    ],
)
def test_a_misplaced_key_is_refused_without_being_shown(name, value):
    with pytest.raises(InvalidSettingError, match=name) as raised:
        BROKER_SETTINGS.parse(name, value)
    assert "hunter2" not in str(raised.value)
