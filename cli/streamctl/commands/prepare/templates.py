"""Fills in the units and scripts of a machine, and recognizes those that nobody has edited.

Each ends with a checksum of its text, so that a later release can replace it without knowing this one's.
"""

from __future__ import annotations

import re
from hashlib import sha256
from pathlib import Path
from typing import Final

from streamctl.commands.prepare.plan import Plan
from streamctl.reports.health_kinds import DENIED_TO_MONITORS
from streamkeep_common.bucket_urls import checked_bucket_url, folder_of

_TEMPLATES: Final = Path(__file__).parents[2] / "data" / "machines"
_PLACEHOLDER: Final = re.compile(r"@([A-Z_]+)@")
_CHECKSUM_LINE: Final = "# `streamctl cluster prepare --update` replaces this file unless it was edited: {}\n"
_WITHOUT_CHECKSUM_LINE: Final = {
    "install.sh": "805179f47e751c76",
    "provision.sh": "ee551d1ce2766c36",
    "streamkeep-backup.service": "931d8c6ba37c9df2",
    "streamkeep-backup.timer": "3fed4c88f3cdbfcf",
    "streamkeep-broker.service": "b26e0611be9c952f",
    "streamkeep-console.service": "8a2e2e30cabb7729",
    "streamkeep-coordinator.service": "7f85629ade91b153",
    "streamkeep-gateway.service": "562d8d3896e474f5",
    "streamkeep-registry.service": "11a2dd9b108616ad",
}
"""The checksums of the files that 0.7.0 wrote."""


def template(name: str) -> str:
    return (_TEMPLATES / name).read_text(encoding="utf-8")  # with Linux's line ends on any system


def render(name: str, plan: Plan) -> bytes:
    """Return a unit or a script for this plan. A line that has only an empty placeholder is left out."""
    values, lines = _values(plan), []
    for line in template(name).splitlines(keepends=True):
        filled = _PLACEHOLDER.sub(lambda found: values[found[1]], line)
        if filled.strip() or filled == line:
            lines.append(filled)
    text = "".join([*lines, "\n"]).encode()
    return text + _CHECKSUM_LINE.format(_checksum(text)).encode()


def is_unedited(name: str, data: bytes) -> bool:
    """Return whether a unit or a script is as some release's `cluster prepare` wrote it."""
    text = b"".join(data.splitlines(keepends=True)[:-1])
    has_own_checksum = data.endswith(f" {_checksum(text)}\n".encode())
    return has_own_checksum or _checksum(data) == _WITHOUT_CHECKSUM_LINE.get(name)


def _checksum(data: bytes) -> str:
    return sha256(data).hexdigest()[:16]


def _values(plan: Plan) -> dict[str, str]:
    grant = "admin acl add User:backup --operation export-users --cluster"
    return {
        "SANDBOX": template("sandbox.conf").rstrip(),
        "BUCKET_MOUNT": _mount(plan.bucket),
        "VAULT_MOUNT": _mount(plan.vault),
        "BACKUP_USERS": " --users" if plan.backup_users else "",
        "USERS_GRANT": grant if plan.backup_users else "",
        "COPY_ARGUMENTS": _vault_arguments(plan, "destination"),
        "PRUNE_ARGUMENTS": f"{_vault_arguments(plan, 'tier')} --keep {plan.vault_keep}",
        "EXEMPTIONS": " ".join(f"--exempt-code {code}" for code in DENIED_TO_MONITORS),
    }


def _mount(url: str) -> str:
    folder = folder_of(checked_bucket_url(url)) if url else None
    return f"RequiresMountsFor={_word(folder)}" if folder else ""


def _vault_arguments(plan: Plan, prefix: str) -> str:
    options = {f"--{prefix}-options": plan.vault_options, f"--{prefix}-credentials": plan.vault_credentials}
    words = [plan.vault, *(f"{flag}={value}" for flag, value in options.items() if value)]
    return " ".join(_word(each.replace("$", "$$")) for each in words)


def _word(text: str) -> str:
    """Quote text so that systemd reads it as one word, and expands no specifier in it."""
    text = text.replace("%", "%%")
    if re.fullmatch(r"[\w%+,./:=@-]+", text):
        return text
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'
