"""Finds what install.sh has installed, and builds programs in Go and Java with stock generators."""

import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

from tests.support.documents import ROOT
from tests.support.kafka.java import JARS, QUICK_START, Jars

HERE = Path(__file__).parent
EXAMPLES = ROOT / "examples" / "gateway"
PROTO = ROOT / "client" / "streamkeep" / "gateway" / "v1" / "gateway.proto"
NODE_MODULES = HERE / "node" / "node_modules"
PATH = os.pathsep.join(
    [
        *(str(ROOT / ".servers" / each / "bin") for each in ("buf", "grpcurl", "curl", "node")),
        os.environ["PATH"],
        "/usr/local/go/bin",
    ]
)
NGINX = ROOT / ".servers" / "nginx" / "sbin" / "nginx"
SCHEMATHESIS = ROOT / ".bench" / "schemathesis" / "bin" / "schemathesis"

_PROTOC = (sys.executable, "-m", "grpc_tools.protoc", "-I.", "gateway.proto")
_GRPC_JAVA = "1.76.0"
_PROTOBUF_JAVA = "3.25.8"
"""The version on which that grpc-java depends."""
_JARS = Jars(
    f"grpc-{_GRPC_JAVA}",
    [f"io.grpc:grpc-{each}:{_GRPC_JAVA}" for each in ("netty-shaded", "protobuf", "stub")],
)
_CLASS_PATH = ("-cp", f"classes:{_JARS.directory}/*")
JAVA = ("java", *QUICK_START, *_CLASS_PATH)


def missing(*programs):
    return [each for each in programs if shutil.which(each, path=PATH) is None]


def run(folder, *command, **variables):
    """Run a program that must succeed, and return its output."""
    environment = os.environ | {"PATH": PATH, "GOTOOLCHAIN": "local"} | variables
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{command}:\n{done.stdout}{done.stderr}"
    return done.stdout


def copy_examples(language, folder, changes=None):
    """Copy the examples in "node" or "go", and the proto. `changes` has the texts to replace, by file."""
    shutil.copytree(EXAMPLES / language, folder, ignore=shutil.ignore_patterns("node_modules", "place.json"))
    shutil.copy(PROTO, folder)
    for name, replacements in (changes or {}).items():
        (folder / name).write_text(changed((folder / name).read_text(), replacements))
    if language == "node":
        (folder / "node_modules").symlink_to(NODE_MODULES)


def changed(text, replacements):
    for old, new in replacements.items():
        assert old in text, f"there is no {old} in:\n{text}"
        text = text.replace(old, new)
    return text


def build_go(folder):
    """Build a copy of the examples into its folder bin, as their README says."""
    run(folder, "go", "install", "tool", GOBIN=str(folder / "bin"))
    run(folder, *_PROTOC, "--go_out=.", "--go-grpc_out=.", PATH=str(folder / "bin"))
    run(folder, "go", "build", "-buildvcs=false", "-trimpath", "-o", "bin/", "./...")


def build_java(folder, *sources):
    """Compile files and the folder's gateway.proto, for `JAVA` to run in that folder."""
    _JARS.fetch()
    protoc = _from_maven("com.google.protobuf", "protoc", _PROTOBUF_JAVA)
    plugin = _from_maven("io.grpc", "protoc-gen-grpc-java", _GRPC_JAVA)
    run(folder, protoc, f"--plugin=protoc-gen-grpc={plugin}", "--java_out=.", "--grpc_out=.", "gateway.proto")
    run(folder, "javac", *_CLASS_PATH, "-sourcepath", ".", "-d", "classes", *sources)


def _from_maven(group, name, version):
    system = "linux-" + platform.machine().replace("aarch64", "aarch_64")
    program = JARS / f"{name}-{version}-{system}.exe"
    if not program.exists():
        artifact = f"-Dartifact={group}:{name}:{version}:exe:{system}"
        run(JARS, "mvn", "--batch-mode", "dependency:copy", artifact, f"-DoutputDirectory={JARS}")
    program.chmod(0o755)
    return program
