"""The image, built as users build it: by deploy/docker/Dockerfile. Its bases are made here, from Debian's
packages and under their public names, so that nothing has to be pulled.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.trials.kubernetes.cluster import FOLDER

ROOT = Path(__file__).parents[3]
TAG = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
DOCKERFILE = "deploy/docker/Dockerfile"
BASE = "docker.io/library/python:3.11-slim"
COMPILER = "docker.io/library/python:3.11"
IMAGE = "docker.io/library/streamkeep"
BASE_PACKAGES = "python3,python3-venv,python-is-python3,ca-certificates,libstdc++6,coreutils,dash,libc-bin"
COMPILER_PACKAGES = f"{BASE_PACKAGES},gcc,libc6-dev,python3-dev"
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"


class Builder:
    """Keeps its images in `folder`. Needs root."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._storage = ("--root", str(folder / "storage"), "--runroot", str(folder / "run"))
        folder.mkdir(parents=True, exist_ok=True)

    def build(self, tag: str, root: Path = ROOT) -> Path:
        """The image of the checkout `root`, in an archive."""
        self.build_layers(tag, root)
        return self._archive(tag)

    def build_layers(self, tag: str, root: Path = ROOT) -> None:
        """The image in the storage, where the next build finds its layers."""
        present = self._buildah("images", "--format", "{{.Name}}:{{.Tag}}").split()
        for name, packages in ((BASE, BASE_PACKAGES), (COMPILER, COMPILER_PACKAGES)):
            if name not in present:
                self._make_base(name, packages)
        self._buildah(
            *("build", "--isolation", "chroot", "--network", "host", "--pull=never", "--layers"),
            *("--volume", "/etc/ssl/certs:/etc/ssl/certs:ro", "--build-arg", f"SSL_CERT_FILE={CERTIFICATES}"),
            *("--file", str(root / DOCKERFILE), "--tag", f"{IMAGE}:{tag}", str(root)),
        )

    def build_with_lower_level(self, base_tag: str, tag: str) -> Path:
        """The same image, but for the highest feature level that it knows: one less. Stands for the build
        before."""
        edit = (
            "import re, streamkeep_common.image.features as f, pathlib; p = pathlib.Path(f.__file__); "
            "p.write_text(re.sub(r'(?m)^MAX_FEATURE_LEVEL = .*', "
            "f'MAX_FEATURE_LEVEL = {f.MAX_FEATURE_LEVEL - 1}', p.read_text()))"
        )
        text = f'FROM {IMAGE}:{base_tag}\nUSER 0\nRUN python -c "{edit}"\nUSER 1000:1000\n'
        dockerfile = self._folder / "lower.Dockerfile"
        dockerfile.write_text(text)
        self._buildah(
            *("build", "--isolation", "chroot", "--pull=never", "--file", str(dockerfile)),
            *("--tag", f"{IMAGE}:{tag}", str(self._folder / "empty")),
        )
        return self._archive(tag)

    @contextmanager
    def command(self, tag: str, *arguments: str) -> Iterator[list[str]]:
        """The command line that runs the image with these arguments, in the caller's network namespace."""
        name = self._buildah("from", "--pull=never", f"{IMAGE}:{tag}").strip()
        run = ("run", "--isolation", "chroot", "--network", "host", name, "--", "/usr/local/bin/streamkeep")
        try:
            yield ["buildah", *self._storage, *run, *arguments]
        finally:
            self._buildah("rm", name)

    def size_mib(self, tag: str) -> tuple[int, int]:
        """Of the image, and of the part that is not its base."""
        whole, base = self._size(f"{IMAGE}:{tag}"), self._size(BASE)
        return whole, whole - base

    def _size(self, name: str) -> int:
        listed = json.loads(self._buildah("images", "--json", name))
        text = listed[0]["size"].split()
        return round(float(text[0]) * {"KB": 1e3, "MB": 1e6, "GB": 1e9}[text[1].upper()] / 2**20)

    def _make_base(self, name: str, packages: str) -> None:
        root = self._folder / "base"
        shutil.rmtree(root, ignore_errors=True)
        subprocess.run(
            [
                *("mmdebstrap", "--quiet", "--variant=extract", f"--include={packages}"),
                *("bookworm", str(root), "/etc/apt/sources.list.d/debian.sources"),
            ],
            check=True,
            capture_output=True,
        )
        container = self._buildah("from", "scratch").strip()
        self._buildah("copy", "--quiet", container, str(root), "/")
        self._buildah("config", "--env", "PATH=/usr/local/bin:/usr/bin:/bin", container)
        self._buildah("commit", "--quiet", container, name)
        self._buildah("rm", container)
        shutil.rmtree(root)

    def _archive(self, tag: str) -> Path:
        archive = self._folder / f"streamkeep-{tag}.tar"
        archive.unlink(missing_ok=True)
        self._buildah("push", "--quiet", f"{IMAGE}:{tag}", f"docker-archive:{archive}:{IMAGE}:{tag}")
        return archive

    def _buildah(self, *arguments: str) -> str:
        (self._folder / "empty").mkdir(exist_ok=True)
        done = subprocess.run(
            ["buildah", *self._storage, *arguments],
            capture_output=True,
            text=True,
            env={**os.environ, "BUILDAH_ISOLATION": "chroot"},
            check=False,
        )
        if done.returncode:
            raise RuntimeError(
                f"buildah {arguments[0]} failed:\n{done.stdout[-2000:]}\n{done.stderr[-4000:]}"
            )
        return done.stdout


if __name__ == "__main__":
    Builder(FOLDER / "images").build_layers(TAG)
