"""The servers that a batch of histories shares, and their clients."""

import contextlib
import io
import tempfile
from pathlib import Path

import duckdb
import requests

from streamctl.main import cli
from streamkeep.blocking import Producer
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PostgresServer
from tests.trials.schema_histories.connect_process import ConnectProcess


class World:
    def __init__(self, stack, histories):
        enter = stack.enter_context
        self.folder = Path(enter(tempfile.TemporaryDirectory()))
        server = enter(
            PostgresServer(max_replication_slots=histories + 10, max_wal_senders=30, timezone="UTC")
        )
        self.shop, self.warehouse = server.create_database(), server.create_database()
        self.shop_connection, self.warehouse_connection = (
            enter(self.shop.connect()),
            enter(self.warehouse.connect()),
        )
        # A prepared query fails once its table has other columns.
        self.shop_connection.prepare_threshold = self.warehouse_connection.prepare_threshold = None
        self.duckdb = enter(duckdb.connect(config={"threads": 1}))
        self.duckdb.execute("set timezone = 'UTC'")
        self.cluster = enter(Cluster(processes=True, registry=True, broker_settings={"group_grace_ms": "0"}))
        self.registry = Registry(self.cluster.registry_url, enter(requests.Session()))
        self.producer = enter(Producer(self.cluster.bootstrap))
        self.connect = ConnectProcess(self.cluster.bootstrap)
        stack.callback(self.connect.kill)

    def streamctl(self, *words):
        """Run a command in this process, which saves a second, and return its output."""
        output = io.TextIOWrapper(io.BytesIO(), write_through=True)
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(io.StringIO()):
            cli.main([*words, "--bootstrap", self.cluster.bootstrap], standalone_mode=False)
        return output.buffer.getvalue().decode()


class Registry:
    def __init__(self, url, session):
        self._url, self._session = url, session

    def accepts(self, subject, schema, schema_type):
        answer = self._post(f"compatibility/subjects/{subject}/versions/latest", schema, schema_type)
        return answer is None or answer["is_compatible"]

    def register(self, subject, schema, schema_type):
        """Return the schema's id, or None if the registry refuses the change."""
        return (self._post(f"subjects/{subject}/versions", schema, schema_type) or {}).get("id")

    def _post(self, path, schema, schema_type):
        answer = self._session.post(f"{self._url}/{path}", json={"schema": schema, "schemaType": schema_type})
        assert answer.status_code in (200, 404, 409), f"{answer.text}\n{schema}"
        return answer.json() if answer.ok else None
