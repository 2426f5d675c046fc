"""Describes settings to clients: the value, its source, and the values that are allowed."""

from __future__ import annotations

from typing import NamedTuple

from streamkeep_common.settings.table import Setting
from streamkeep_proto.v1.settings_pb2 import FROM_DEFAULT, DescribedSetting, SettingSource


class Origin(NamedTuple):
    """Where a setting's value came from, with the name of the file, environment variable or flag."""

    source: SettingSource.ValueType
    name: str = ""


DEFAULT = Origin(FROM_DEFAULT)


def described(setting: Setting, value: str, origin: Origin, *, read_only: bool) -> DescribedSetting:
    """Describe a setting and its value for a client. The value is omitted if it is secret."""
    return DescribedSetting(
        name=setting.name,
        value="" if setting.is_secret else value,
        source=origin.source,
        origin=origin.name,
        default_value=None if setting.is_secret else setting.default,
        type=setting.type.description,
        documentation=setting.doc,
        read_only=read_only,
        secret=setting.is_secret,
    )
