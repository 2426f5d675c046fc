"""Generate the committed protobuf and gRPC stubs, or check that they are fresh.

`python scripts/protos.py` writes them; with `--check` they are made in a temporary
folder and compared, and the exit status is 1 if any differs.
"""

from __future__ import annotations

import argparse
import filecmp
import re
import sys
import tempfile
import tomllib
from importlib import resources
from pathlib import Path

from grpc_tools import protoc

ROOT = Path(__file__).resolve().parent.parent
PROTOS = ROOT / "protos"
SOURCE_ROOTS = (PROTOS, ROOT / "client")
"""The cluster's protos, and the gateway's."""
GENERATED = ("*_pb2.py", "*_pb2.pyi", "*_pb2_grpc.py", "*_pb2_grpc.pyi")


def generate(out: Path, root: Path = PROTOS) -> None:
    """Messages for every file; gRPC stubs only where the file has a service."""
    sources = sorted(root.rglob("*.proto"))
    with_service = [path for path in sources if "\nservice " in path.read_text()]
    run_protoc(root, [f"--python_out={out}", f"--mypy_out=quiet:{out}"], sources)
    run_protoc(root, [f"--grpc_python_out={out}", f"--mypy_grpc_out=quiet:{out}"], with_service)
    name_the_floors(out)


def name_the_floors(out: Path) -> None:
    """Make the stubs accept the oldest runtimes that pyproject.toml allows, instead of the generator's own.

    `make trial NAME=floors` checks that the generator of that time writes the same messages.
    """
    needs = " ".join(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"])
    floors = dict(re.findall(r"(\w+)>=([\d.]+)", needs))
    numbers = "".join(f"    {number},\n" for number in floors["protobuf"].split("."))
    for path in out.rglob("*_pb2*.py"):
        text = re.sub(r"(?<=# Protobuf Python Version: ).*", floors["protobuf"], path.read_text())
        text = re.sub(r"(?<=Domain\.PUBLIC,\n)( +\d+,\n){3}", numbers, text)
        path.write_text(re.sub(r"(?<=GRPC_GENERATED_VERSION = ')[\d.]+", floors["grpcio"], text))


def run_protoc(root: Path, outputs: list[str], sources: list[Path]) -> None:
    bin_dir = Path(sys.executable).parent
    status = protoc.main(
        [
            "protoc",
            f"-I{root}",
            f"-I{resources.files('grpc_tools') / '_proto'}",
            f"--plugin=protoc-gen-mypy={bin_dir / 'protoc-gen-mypy'}",
            f"--plugin=protoc-gen-mypy_grpc={bin_dir / 'protoc-gen-mypy_grpc'}",
            *outputs,
            *(str(path.relative_to(root)) for path in sources),
        ]
    )
    if status != 0:
        raise SystemExit(f"protoc failed with status {status}")


def generated_files(root: Path) -> set[Path]:
    return {path.relative_to(root) for pattern in GENERATED for path in root.rglob(pattern)}


def stale_files(root: Path) -> list[Path]:
    with tempfile.TemporaryDirectory() as folder:
        fresh = Path(folder)
        generate(fresh, root)
        names = generated_files(fresh) | generated_files(root)
        return sorted(
            name
            for name in names
            if not ((fresh / name).exists() and (root / name).exists())
            or not filecmp.cmp(fresh / name, root / name, shallow=False)
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="compare, write nothing")
    if not parser.parse_args().check:
        for root in SOURCE_ROOTS:
            generate(root, root)
        return 0
    stale = [root.name / name for root in SOURCE_ROOTS for name in stale_files(root)]
    for name in stale:
        print(f"stale: {name}; run `make protos`", file=sys.stderr)
    return 1 if stale else 0


if __name__ == "__main__":
    sys.exit(main())
