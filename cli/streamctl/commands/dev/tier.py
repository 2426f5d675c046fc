"""The folder that a development cluster uses as its bucket."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from urllib.parse import unquote, urlsplit

from streamctl.errors import CommandError
from streamkeep_local.security import admin_options

BUCKET = "bucket"


async def prepare_tier(coordinators: Sequence[str], data_dir: Path, *, enable: bool) -> str:
    """With `enable`, give the cluster a folder as its bucket unless it has one, and return a sentence that
    names it. Raises CommandError if the data directory was moved or copied together with that folder.
    """
    from streamkeep import Admin, Tls

    folder = (data_dir / BUCKET).resolve()
    if not enable and not folder.exists():
        return ""
    login = admin_options(data_dir)
    async with Admin(list(coordinators), tls=Tls(**login) if login else None) as admin:
        url = (await admin.describe_tier()).url
        if url is None and enable:
            folder.mkdir(exist_ok=True)
            await admin.enable_tier(url := folder.as_uri())
    if url is not None and folder.exists():
        check_not_moved(url, folder)
    return f"Topics are uploaded to {url}." if enable else ""


def check_not_moved(url: str, folder: Path) -> None:
    """Raise CommandError if the cluster's bucket is the folder of another data directory than `folder`'s."""
    parts = urlsplit(url)
    used = Path(unquote(parts.path))
    if parts.scheme == "file" and used.name == BUCKET and used.resolve() != folder:
        raise CommandError(
            f"this cluster keeps its tiered records in {used}, so its directory cannot be moved or copied: "
            f"move it back to {used.parent}, or make that path a symbolic link to it"
        )
