"""The application as a Celery task. The worker forwards each line of its input to a queue in its memory."""

import threading

from celery import Celery, signals

from tests.trials.forks.app import handle

app = Celery(broker="memory://", broker_transport_options={"polling_interval": 0.02})
task = app.task(handle)


def submit():
    for line in open(0, closefd=False):  # noqa: SIM115 (a child would inherit the lock of sys.stdin)
        task.delay(int(line))


@signals.worker_ready.connect
def on_ready(**_):
    threading.Thread(target=submit, daemon=True).start()
