"""`streamctl connect verify` on a large table that is copied from PostgreSQL to a topic and on to a mirror.

Both copies are verified under a running writer: first as they are, and then with three staged faults each.
"""

import json
import os
import random
import subprocess
import sys
import tempfile
import threading
from contextlib import ExitStack, contextmanager
from pathlib import Path
from time import perf_counter

from streamkeep.blocking import Producer
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PostgresServer

TABLE = "create table orders (id bigint primary key, total numeric(10, 2), note text, at timestamptz)"
TOPIC = "shop.public.orders"
FILES = {
    "shop": 'connector = "postgres"\n[config]\ndsn = "${env:SHOP_DSN}"\ntables = ["orders"]\n',
    "mirror": f'connector = "sql"\ntopics = ["{TOPIC}"]\n'
    '[config]\nurl = "${env:MIRROR_URL}"\ntable = "orders"\n',
}
STREAMCTL = [str(Path(sys.executable).with_name("streamctl")), "connect"]


@contextmanager
def writing(db, rows):
    """Inserts, updates and deletes random rows, except the first hundred."""
    done, rng = threading.Event(), random.Random(1)

    def write():
        with db.connect() as connection:
            while not done.wait(0.01):
                update, delete = (rng.randint(101, rows + 1000) for _ in range(2))
                connection.execute(
                    f"insert into orders values ({update}, 1, 'new', now()) "
                    "on conflict (id) do update set total = orders.total + 1, at = now(); "
                    f"delete from orders where id = {delete}"
                )

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
        assert thread.is_alive(), "the writer failed"
    finally:
        done.set()
        thread.join()


def verify(name, expected):
    began_s = perf_counter()
    with subprocess.Popen([*STREAMCTL, "verify", name, "-o", "json"], stdout=subprocess.PIPE) as process:
        output = process.stdout.read()
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    (result,) = json.loads(output)
    found = {each["key"]: each["problem"] for each in result["differences"]}
    print(
        f"{name}: {result['rows']:,} rows, differences {found}, {result['changing']} changing, "
        f"exit {process.returncode}, {perf_counter() - began_s:.0f} s, {usage.ru_maxrss // 1024} MiB",
        flush=True,
    )
    assert (found, process.returncode) == (expected, 10 if expected else 0)


def start_worker(stack, folder):
    for name, settings in FILES.items():
        (file := folder / f"{name}.toml").write_text(f'name = "{name}"\n{settings}')
        subprocess.run([*STREAMCTL, "apply", file], check=True, capture_output=True)
    worker = stack.enter_context(subprocess.Popen([*STREAMCTL, "worker"], stderr=subprocess.DEVNULL))
    stack.callback(worker.terminate)


def main(rows):
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = stack.enter_context(PostgresServer())
        cluster = stack.enter_context(Cluster(processes=True))
        shop, mirror = server.create_database(), server.create_database()
        shop.sql(
            TABLE,
            f"insert into orders select n, n % 997, md5(n::text), now() from generate_series(1, {rows}) n",
        )
        mirror.sql(TABLE)
        os.environ.update(STREAMKEEP_BOOTSTRAP=cluster.bootstrap, SHOP_DSN=shop.url, MIRROR_URL=mirror.url)
        start_worker(stack, folder)
        stack.enter_context(writing(shop, rows))
        verify("shop", {})
        verify("mirror", {})

        mirror.sql(
            "delete from orders where id = 1",
            "update orders set total = total + 0.01 where id = 2",
            "insert into orders (id) values (-3)",
        )
        verify("mirror", {"1": "missing", "2": "stale", "-3": "extra"})
        with Producer(cluster.bootstrap) as producer:
            for key, value in ((b"4", None), (b"5", b'{"id":5}'), (b"-6", b'{"id":-6}')):
                producer.send(TOPIC, value, key=key)
        verify("shop", {"4": "missing", "5": "stale", "-6": "extra"})


if __name__ == "__main__":
    main(int(sys.argv[1]))
