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


def generate_go(folder):
    """Make a module of the folder's gateway.proto, with the versions that tests/trials/interop pins."""
    for name in ("go.mod", "go.sum"):
        shutil.copy(ROOT / "tests" / "trials" / "interop" / "go" / name, folder)
    run(folder, "go", "mod", "edit", "-module", "example")
    run(folder, "go", "install", "tool", GOBIN=str(folder / "plugins"))
    run(folder, *_PROTOC, "--go_out=.", "--go-grpc_out=.", PATH=str(folder / "plugins"))


def build_go(folder, source):
    run(folder, "go", "build", "-buildvcs=false", source)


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
