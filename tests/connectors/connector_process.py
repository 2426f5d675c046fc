"""`streamctl connect run` as a process that can be killed."""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path


class ConnectorProcess:
    def __init__(self, folder, bootstrap, name, **config):
        self._file = folder / f"{name}.toml"
        self._bootstrap = bootstrap
        settings = "".join(f"{key} = {json.dumps(value)}\n" for key, value in config.items())
        self._file.write_text(f'name = "{name}"\nconnector = "postgres"\n[config]\n{settings}')

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        command = [Path(sys.executable).with_name("streamctl"), "connect", "run", self._file]
        environment = os.environ | {"STREAMKEEP_BOOTSTRAP": self._bootstrap}
        self._process = subprocess.Popen(command, env=environment, start_new_session=True)

    def kill(self):
        assert self._process.poll() is None, "the connector ended by itself"
        os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
