"""Sets the version in pyproject.toml, and in the files that must repeat it: `set_version.py 0.2.0`."""

from __future__ import annotations

import argparse
import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
VERSION = r"\d+\.\d+\.\d+(?:(?:a|b|rc|\.dev)\d+)?"
MENTION = re.compile(
    rf'(streamkeep[:-]|newTag: |appVersion: |VERSION = "|name = "streamkeep"\nversion = "){VERSION}'
)
CHART_VERSION = re.compile(r"^version: \S+(?=\nappVersion: )", re.MULTILINE)
FILES = (
    "pyproject.toml",
    "uv.lock",
    "common/streamkeep_common/version.py",
    "deploy/README.md",
    "deploy/docker/Dockerfile",
    "deploy/docker/compose.yaml",
    "deploy/helm/streamkeep/Chart.yaml",
    "deploy/k8s/README.md",
    "deploy/k8s/overlays/dev/kustomization.yaml",
    "deploy/k8s/overlays/production/kustomization.yaml",
    "docs/guides/installation.md",
    "tests/trials/kubernetes/load.yaml",
)


def with_version(text: str, version: str) -> str:
    semantic = re.sub(r"\.?(?=a|b|rc|dev)", "-", version, count=1)  # Helm refuses Python's pre-releases.
    return CHART_VERSION.sub(f"version: {semantic}", MENTION.sub(rf"\g<1>{version}", text))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version")
    version = parser.parse_args().version
    if not re.fullmatch(VERSION, version):
        parser.error(f"{version!r} is not a version such as 0.2.0, 0.2.0rc1 or 0.3.0.dev0")
    for name in FILES:
        path = ROOT / name
        path.write_text(with_version(path.read_text(encoding="utf-8"), version), encoding="utf-8")


if __name__ == "__main__":
    main()
