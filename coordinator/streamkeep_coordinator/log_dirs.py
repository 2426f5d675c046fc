"""Asks the brokers for their log directories, before the active coordinator gives them more replicas."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence

from streamkeep_common import methods
from streamkeep_common.image import BrokerImage, ClusterImage
from streamkeep_common.seams import Network, RpcError
from streamkeep_proto.v1.broker_pb2 import DescribeLogDirsRequest, LogDir

ASK_TIMEOUT_S = 5.0

_logger = logging.getLogger(__name__)


async def describe_log_dirs(network: Network, image: ClusterImage) -> dict[int, Sequence[LogDir]]:
    """Return the log directories of the live brokers that answer."""
    dirs: dict[int, Sequence[LogDir]] = {}

    async def ask(broker: BrokerImage) -> None:
        channel = network.dial(broker.address)
        try:
            answer = await channel.call(
                methods.DESCRIBE_LOG_DIRS, DescribeLogDirsRequest(), timeout_s=ASK_TIMEOUT_S
            )
            dirs[broker.broker_id] = answer.dirs
        except RpcError as error:
            _logger.warning("broker %d did not describe its log directories: %s", broker.broker_id, error)
        finally:
            await channel.close()

    await asyncio.gather(*(ask(each) for each in image.brokers.values() if not each.fenced))
    return dirs
