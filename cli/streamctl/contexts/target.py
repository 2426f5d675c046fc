"""Selects the cluster that a command connects to.

The order of precedence is the command line, the environment, the current context, and then the local
development cluster.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from types import MappingProxyType
from typing import NamedTuple

import click

from streamctl.context_file import Context, Contexts, config_path, read_contexts, read_registry
from streamctl.invocation import (
    BOOTSTRAP_VARIABLE,
    CONTEXT_VARIABLE,
    DEFAULT_BOOTSTRAP,
    Invocation,
)

REGISTRY_VARIABLE = "STREAMCTL_REGISTRY_FILE"
"""Names a file with the registry options of the cluster in BOOTSTRAP_VARIABLE, which has no context."""


class Target(NamedTuple):
    """The cluster that a command connects to: its bootstrap addresses, their source, and its context if any.

    `is_local` is true if the user selected no cluster, so that the development cluster or its default
    addresses are used. `misspelt` has warnings about misspelled keys in the context file. `security` has the
    TLS files and credentials of the context, or those of the admin user of `dev --secure`.
    """

    bootstrap: str
    source: str
    context: Context | None = None
    is_local: bool = False
    misspelt: Sequence[str] = ()
    security: Mapping[str, str] = MappingProxyType({})

    @property
    def is_dangerous(self) -> bool:
        return self.context is not None and self.context.danger

    @property
    def registry(self) -> Mapping[str, str]:
        """The options of the cluster's schema registry, if one is known."""
        path = os.environ.get(REGISTRY_VARIABLE) if self.source == BOOTSTRAP_VARIABLE else None
        return (read_registry(Path(path)) if path else {}) or self.own_registry

    @property
    def own_registry(self) -> Mapping[str, str]:
        """The options of the schema registry of the context or the development cluster, if it has one."""
        if self.context is not None and self.context.registry:
            return self.context.registry
        from streamctl.contexts.dev_cluster import registry_at

        return registry_at(self.bootstrap)


def find_target(invocation: Invocation) -> Target:
    """Return the cluster that the command should connect to.

    Raises UsageError if both --bootstrap and --context are given, and CommandError if the context does not
    exist or the context file is needed but invalid.
    """
    if {"bootstrap", "context"} <= invocation.given:
        raise click.UsageError("--bootstrap and --context cannot be used together")
    if "context" in invocation.given:
        return _of_context(read_contexts(config_path()), invocation.context, "--context")
    if invocation.bootstrap:
        return Target(invocation.bootstrap, _bootstrap_source(invocation))
    if name := os.environ.get(CONTEXT_VARIABLE, ""):
        return _of_context(read_contexts(config_path()), name, CONTEXT_VARIABLE)
    contexts = read_contexts(config_path())
    if contexts.current:
        return _of_context(contexts, contexts.current, "context")
    return _local_target()


def _bootstrap_source(invocation: Invocation) -> str:
    return "--bootstrap" if "bootstrap" in invocation.given else BOOTSTRAP_VARIABLE


def _of_context(contexts: Contexts, name: str, source: str) -> Target:
    context = contexts.find(name)
    return Target(context.bootstrap, source, context, misspelt=contexts.misspelt, security=context.security)


def _local_target() -> Target:
    from streamctl.contexts.dev_cluster import bootstrap_of, only_running_store
    from streamkeep_local.security import admin_options

    if store := only_running_store():
        return Target(bootstrap_of(store), "dev", is_local=True, security=admin_options(store.data_dir))
    return Target(DEFAULT_BOOTSTRAP, "default", is_local=True)
