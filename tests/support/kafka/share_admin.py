"""Raw requests for a share group's membership, offsets and configs."""

import asyncio

from streamkeep_broker.kafka.wire import configs, groups
from streamkeep_broker.kafka.wire import share_groups as wire


class RawShareGroup:
    """`client` is connected to the group's host."""

    def __init__(self, client, name):
        self.client, self.name = client, name

    async def heartbeat(self, epoch, topics=None, member="a"):
        request = wire.ShareGroupHeartbeatRequest(
            group_id=self.name, member_id=member, member_epoch=epoch, subscribed_topic_names=topics
        )
        return await self.client.call(wire.SHARE_GROUP_HEARTBEAT, request)

    async def join(self, *topics, member="a"):
        """Return the response that assigns all the topics."""
        epoch = 0
        async with asyncio.timeout(60):
            while True:
                response = await self.heartbeat(epoch, topics, member)
                assert not response.error_code, response
                if len(response.assignment.topic_partitions) == len(topics):
                    return response
                epoch = response.member_epoch
                await asyncio.sleep(0.1)

    async def describe(self):
        request = wire.ShareGroupDescribeRequest(group_ids=[self.name])
        return (await self.client.call(wire.SHARE_GROUP_DESCRIBE, request)).groups[0]

    async def progress(self):
        """Return each partition's start offset and lag by topic, or an error code."""
        request = wire.DescribeShareGroupOffsetsRequest(groups=[wire.RequestedGroup(group_id=self.name)])
        (group,) = (await self.client.call(wire.DESCRIBE_SHARE_GROUP_OFFSETS, request)).groups
        return group.error_code or {
            topic.topic_name: [(each.start_offset, each.lag) for each in topic.partitions]
            for topic in group.topics
        }

    async def reset(self, topic, offset, partition=0):
        starts = [wire.PartitionStart(partition_index=partition, start_offset=offset)]
        request = wire.AlterShareGroupOffsetsRequest(
            group_id=self.name, topics=[wire.TopicStarts(topic_name=topic, partitions=starts)]
        )
        response = await self.client.call(wire.ALTER_SHARE_GROUP_OFFSETS, request)
        return response.error_code or response.responses[0].partitions[0].error_code

    async def delete_offsets(self, topic):
        request = wire.DeleteShareGroupOffsetsRequest(
            group_id=self.name, topics=[wire.NamedTopic(topic_name=topic)]
        )
        response = await self.client.call(wire.DELETE_SHARE_GROUP_OFFSETS, request)
        return response.error_code or response.responses[0].error_code

    async def delete(self):
        request = groups.DeleteGroupsRequest(groups_names=[self.name])
        return (await self.client.call(groups.DELETE_GROUPS, request)).results[0].error_code

    async def configure(self, values, **options):
        """Set configs, and delete those whose value is None."""
        changes = [
            configs.IncrementalConfig(name=name, value=value, config_operation=int(value is None))
            for name, value in values.items()
        ]
        resource = configs.IncrementalResource(
            resource_type=configs.ResourceType.GROUP, resource_name=self.name, configs=changes
        )
        request = configs.IncrementalAlterConfigsRequest(resources=[resource], **options)
        return (await self.client.call(configs.INCREMENTAL_ALTER_CONFIGS, request)).responses[0].error_code

    async def configs(self):
        """Return the configs that are set, or an error code."""
        resource = configs.DescribeConfigsResource(
            resource_type=configs.ResourceType.GROUP, resource_name=self.name
        )
        request = configs.DescribeConfigsRequest(resources=[resource])
        (result,) = (await self.client.call(configs.DESCRIBE_CONFIGS, request)).results
        return result.error_code or {
            each.name: each.value
            for each in result.configs
            if each.config_source == configs.ConfigSource.GROUP
        }
