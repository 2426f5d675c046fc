"""Runs the web services as `streamctl` processes with logins, beside a secured test cluster."""

import base64
import http.client
import json
import os
import ssl
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from streamkeep import Password
from tests.support.waiting import DEADLINE_S


def authorization(credentials):
    if isinstance(credentials, Password):
        return "Basic " + base64.b64encode(f"{credentials.user}:{credentials.password}".encode()).decode()
    return f"Bearer {credentials.token}" if credentials else ""


def admin_flags(cluster):
    names = ("ca_file", "certificate_file", "key_file")
    return [f"--{each.replace('_', '-')}={getattr(cluster.tls, each)}" for each in names]


def https_flags(cluster):
    server = min(Path(cluster.tls.ca_file).parent.glob("broker*.crt"))
    return [f"--https-certificate-file={server}", f"--https-key-file={server.with_suffix('.key')}"]


class Service(NamedTuple):
    url: str
    log: Path
    ca_file: Path

    def call(self, credentials, method, path, body=None, headers=None):
        """Return the status and the body."""
        context = ssl.create_default_context(cafile=self.ca_file)
        sent = ({"Authorization": authorization(credentials)} if credentials else {}) | (headers or {})
        address = urlsplit(self.url).netloc
        with closing(http.client.HTTPSConnection(address, context=context, timeout=DEADLINE_S)) as connection:
            connection.request(method, path, body and json.dumps(body), sent)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def audited(self, **fields):
        lines = [each for each in self.log.read_text().splitlines(keepends=True) if each.endswith("}\n")]
        events = (json.loads(each).get("audit", {}) for each in lines)
        return [each for each in events if fields.items() <= each.items()]


@contextmanager
def running_service(cluster, folder, *arguments, identity=None):
    """`identity` has the flags with which it connects to the cluster. By default it is the super user."""
    command = [sys.executable, "-m", "streamctl", *arguments, "-b", cluster.bootstrap]
    command += identity or admin_flags(cluster)
    log = folder / f"{arguments[0]}.log"
    environment = os.environ | {"XDG_CONFIG_HOME": str(folder), "XDG_STATE_HOME": str(folder)}
    with (
        log.open("w") as errors,
        subprocess.Popen(
            command, env=environment, stdout=subprocess.PIPE, stderr=errors, text=True
        ) as process,
    ):
        try:
            url = process.stdout.readline().strip()
            assert url, log.read_text()
            yield Service(url, log, cluster.tls.ca_file)
        finally:
            process.terminate()


def running_registry(cluster, folder, *arguments, **options):
    own = ("registry", "run", "--login", "--listen=localhost:0", *https_flags(cluster))
    return running_service(cluster, folder, *own, *arguments, **options)
