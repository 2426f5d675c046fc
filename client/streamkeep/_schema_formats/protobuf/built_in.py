"""The files that a Protobuf schema may import without listing them as references."""

from __future__ import annotations

from base64 import b64encode
from importlib import import_module, resources

_GOOGLE_MODULES = {
    f"google/{folder}/{name}.proto": f"google.{folder}.{name}_pb2"
    for folder, names in {
        "protobuf": "any api descriptor duration empty field_mask source_context struct timestamp "
        "type wrappers",
        "type": "calendar_period color date datetime dayofweek decimal expr fraction interval latlng "
        "localized_text money month phone_number postal_address quaternion timeofday",
    }.items()
    for name in names.split()
}
_FEATURE_FILES = {f"google/protobuf/{language}_features.proto" for language in ("cpp", "go", "java")}
META_FILE = "confluent/meta.proto"
META_OPTION = 1088

# Confluent's clients have these compiled in, which fixes every name and number.
_META_OPTIONS = {
    "File": "file",
    "Message": "message",
    "Field": "field",
    "Enum": "enum",
    "EnumValue": "enum_value",
}
_CONFLUENT_FILES = {
    META_FILE: """package confluent;
        import "google/protobuf/descriptor.proto";
        message Meta {
          string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4;
        }
        message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }"""
    + "".join(
        f"extend google.protobuf.{kind}Options {{ Meta {name}_meta = {META_OPTION}; }}"
        for kind, name in _META_OPTIONS.items()
    ),
    "confluent/type/decimal.proto": """package confluent.type;
        message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }""",
    "confluent/type/variant.proto": """package confluent.type;
        message Variant { bytes metadata = 1; bytes value = 2; }""",
    "confluent/types/decimal.proto": 'import public "confluent/type/decimal.proto";',
}


def built_in_schema(name: str) -> str | None:
    """Return the file as `.proto` text or as a descriptor in base64, or None if it is not built in."""
    if name in _CONFLUENT_FILES:
        return f'syntax = "proto3"; {_CONFLUENT_FILES[name]}'
    if name in _GOOGLE_MODULES:
        return b64encode(import_module(_GOOGLE_MODULES[name]).DESCRIPTOR.serialized_pb).decode()
    return (resources.files("grpc_tools") / "_proto" / name).read_text() if name in _FEATURE_FILES else None
