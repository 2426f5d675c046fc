"""Reads and checks the secrets that `cluster prepare` copies to the machines. No message repeats one."""

from __future__ import annotations

import re
from typing import Final

from streamctl.commands.prepare.plan import KEYS_FILE, URL_FILE, VAULT_KEYS_FILE, Plan
from streamkeep_common.bucket_urls import folder_of
from streamkeep_common.seams.buckets.configuration import MACHINE, configure
from streamkeep_common.seams.buckets.files import read_keys

_MAX_URL_CHARACTERS: Final = 2_000
_MAX_URLS: Final = 3
"""The first three machines run a monitor."""
_URL: Final = re.compile(r"https?://([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d{1,5})?([/?][!-\"$-~]*)?", re.ASCII)


def read_secrets(
    plan: Plan, tier_source: str | None, vault_source: str | None, url_file: str | None
) -> dict[str, bytes]:
    """Return the given files, by their names on a machine. Raises ValueError."""
    if not _is_store(plan.bucket) and (plan.tier_options or plan.tier_credentials):
        raise ValueError("--tier-options and --tier-credentials need an object store as --bucket")
    if not _is_store(plan.vault) and (plan.vault_options or plan.vault_credentials):
        raise ValueError("--vault-options and --vault-credentials need an object store as --vault")
    found = {KEYS_FILE: _keys(plan.bucket, plan.tier_options, tier_source)}
    try:
        found[VAULT_KEYS_FILE] = _keys(plan.vault, plan.vault_options, vault_source)
    except ValueError as error:
        raise ValueError(f"--vault-options or --vault-credentials cannot be used: {error}") from None
    found[URL_FILE] = None if url_file is None else _urls_in(url_file)
    return {name: text.encode() for name, text in found.items() if text is not None}


def _is_store(url: str) -> bool:
    return bool(url) and not folder_of(url)


def _keys(url: str, options: str, source: str | None) -> str | None:
    """Check a bucket's options as a broker will, and return the given file of keys."""
    if not _is_store(url):
        return None
    keys = None if source is None or source == MACHINE else read_keys(source)
    configure(url.partition(":")[0], options, key_file=keys, environment={}, is_machine=keys is None)
    return keys


def _urls_in(path: str) -> str:
    try:
        with open(path, encoding="utf-8-sig", errors="replace") as file:
            text = file.read(_MAX_URL_CHARACTERS + 1)
    except OSError as error:
        raise ValueError(
            f"cannot read --monitor-url-file: {error.strerror}. The URL is a secret, so save it in a file, "
            "and name that"
        ) from None
    urls = text.split()
    if len(text) > _MAX_URL_CHARACTERS or not urls or not all(map(_URL.fullmatch, urls)):
        raise ValueError("--monitor-url-file must hold https:// or http:// URLs, without a user name")
    if len(set(urls)) < len(urls) or len(urls) > _MAX_URLS:
        raise ValueError(
            f"--monitor-url-file must hold another URL for each machine, and at most {_MAX_URLS}"
        )
    return "".join(f"{each}\n" for each in urls)
