"""For asyncio servers that pass records between a cluster and many remote clients, as the gateway does.

Unlike consumers, these readers share one `MemoryBudget`, and take acknowledgements in any order from any
task. They return committed records as bytes.
"""

from streamkeep_services.gateway.relay.budget import MemoryBudget, Share
from streamkeep_services.gateway.relay.cursors import Cursor
from streamkeep_services.gateway.relay.due import DueTimeWriter
from streamkeep_services.gateway.relay.groups import GroupRelay
from streamkeep_services.gateway.relay.members import AckTimeoutError, Handout, Relay
from streamkeep_services.gateway.relay.queues import QueueRelay
from streamkeep_services.gateway.relay.sending import (
    NewRecords,
    PartlyStoredError,
    give_up,
    position_of,
    send_lone,
    store,
)
from streamkeep_services.gateway.relay.starts import Start
from streamkeep_services.gateway.relay.topics import TopicReader

__all__ = [
    "AckTimeoutError",
    "Cursor",
    "DueTimeWriter",
    "GroupRelay",
    "Handout",
    "MemoryBudget",
    "NewRecords",
    "PartlyStoredError",
    "QueueRelay",
    "Relay",
    "Share",
    "Start",
    "TopicReader",
    "give_up",
    "position_of",
    "send_lone",
    "store",
]
