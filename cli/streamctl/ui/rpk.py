"""What to type instead of the commands and options of Redpanda's rpk."""

COMMANDS = {
    "container": "dev",
    "profile": "context",
    "security": "acl",
    "registry schema": "schema",
    "registry subject": "schema list",
    "registry compatibility-level": "schema config",
    "registry mode": "schema mode",
    "acl create": "acl add",
    "acl delete": "acl remove",
    "acl user": "user",
    "cluster config": "config",
    "cluster info": "cluster describe",
    "cluster logdirs": "broker log-dirs",
    "cluster maintenance": "broker drain",
    "cluster metadata": "cluster describe",
    "cluster partitions": "partition",
    "cluster quotas": "quota",
    "cluster status": "cluster describe",
    "cluster txn": "transaction",
    "group offset-delete": "group delete-offsets",
    "group seek": "group reset",
    "topic alter-config": "topic alter",
    "topic consume": "consume",
    "topic produce": "produce",
    "topic trim-prefix": "records delete",
}
"""streamctl's command for each of rpk's."""

OPTIONS = {"--brokers": "--bootstrap", "-X": "--bootstrap", "--profile": "--context"}
"""streamctl's option for each of rpk's."""

OPTIONS_OF_COMMANDS = {
    "topic create": {"-c": "--set", "--topic-config": "--set", "--replicas": "--replication-factor"},
    "consume": {"--num": "--count"},
}

EXTRA_ARGUMENTS = {"topic create": "create one topic at a time, or several with `streamctl topic apply FILE`"}
"""The advice for commands that take several names in rpk."""
