"""What the fork server imports once, so that a program does not spend most of its time on imports.

Importing starts no thread and opens no channel, which would not survive a fork.
"""

import gc
from importlib import import_module
from importlib.util import find_spec

MODULES = (
    "streamkeep.blocking",
    "streamkeep.backup",
    "streamkeep.mirror",
    "streamkeep.streams",
    "streamkeep.streams.runtime.run",
    "streamkeep.connect.connectors.sql.sink",
    "streamkeep_services.registry.server",
    "streamkeep.serializers.registry",
    "streamkeep_broker.broker",
    "streamkeep_coordinator.coordinator",
    "streamctl.main",
    "streamctl.cluster",
    "streamctl.connection",
    "streamctl.commands.acl.command",
    "streamctl.commands.backup",
    "streamctl.commands.cluster",
    "streamctl.commands.connect.command",
    "streamctl.commands.mirror.command",
    "streamctl.commands.server.command",
    "streamctl.commands.streams.command",
    "streamctl.commands.tier",
    "streamctl.commands.topic.command",
    "rich.console",
    "rich.table",
    "sqlalchemy.dialects.sqlite",
    "tests.trials.drills.workers",
    "tests.trials.drills.archive",
    "tests.trials.drills.programs",
)

for name in MODULES:
    if find_spec(name.partition(".")[0]) and find_spec(name):  # Another checkout may lack it.
        import_module(name)
gc.freeze()
