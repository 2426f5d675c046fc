"""Setting a group's configs through librdkafka."""

from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

FROM_THE_BEGINNING = {"share.auto.offset.reset": "earliest"}


def configure_group(admin, group, configs):
    entries = [
        ConfigEntry(name, str(value), incremental_operation=AlterConfigOpType.SET)
        for name, value in configs.items()
    ]
    resource = ConfigResource(ConfigResource.Type.GROUP, group, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result()
