"""The application that every server runs. It answers without waiting for its records."""

import atexit
import os

from streamkeep.blocking import Producer
from streamkeep.security import ClientSecurity

TOPIC = os.environ["TOPIC"]

producer = Producer(os.environ["STREAMKEEP_BOOTSTRAP"], tls=ClientSecurity.from_environment(os.environ).tls)
producer.start()
atexit.register(producer.close)
producer.send(TOPIC, b"loaded " + os.urandom(8).hex().encode())


def handle(number):
    """Send the request's record, and note which process has answered it."""
    producer.send(TOPIC, str(number).encode())
    with open("answers", "a") as answers:
        answers.write(f"{number} {os.getpid()}\n")


def application(environment, respond):
    handle(int(environment["PATH_INFO"][1:]))
    respond("204 No Content", [])
    return []
