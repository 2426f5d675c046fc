"""The command that adds an extra to this installation. It names a source, since no index has Streamkeep."""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any
from urllib.parse import unquote, urlsplit


def install_command(extras: str, package: str = "streamkeep") -> str:
    """Return the pip command that installs `extras`, such as "cli,server", from where `package` came.

    It has a placeholder if the installer recorded no source, or if that file or folder is gone.
    """
    origin = _origin(package)
    url = origin.get("url", "")
    parts = urlsplit(url)
    path = unquote(parts.path) if parts.scheme == "file" else None
    if not url or (path is not None and not Path(path).exists()):
        return f"pip install '/path/to/{package}[{extras}]'"
    if "vcs_info" in origin:
        url = f"{origin['vcs_info']['vcs']}+{url}@{origin['vcs_info']['commit_id']}"
    elif path is not None:
        option = "-e " if origin.get("dir_info", {}).get("editable") else ""
        return f"pip install {option}{shlex.quote(f'{path}[{extras}]')}"
    return f"pip install {shlex.quote(f'{package}[{extras}] @ {url}')}"


def _origin(package: str) -> Any:
    """Read what the installer recorded, as PEP 610 specifies."""
    from importlib import metadata

    try:
        return json.loads(metadata.distribution(package).read_text("direct_url.json") or "{}")
    except (metadata.PackageNotFoundError, ValueError):
        return {}
