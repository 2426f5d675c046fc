"""Forks while a thread sends and reconnects, and prints how many records that thread has sent."""

import faulthandler
import multiprocessing
import os
import sys
import threading

from streamkeep.blocking import Producer
from streamkeep.security import ClientSecurity
from tests.trials.forks.app import TOPIC, producer

AT_ONCE = 8
HANG_S = 90


def send_with_new_producer(value):
    tls = ClientSecurity.from_environment(os.environ).tls
    with Producer(os.environ["STREAMKEEP_BOOTSTRAP"], tls=tls) as own:
        own.send(TOPIC, value)


def keep_sending():
    while not ended.wait(0.002):
        value = b"parent %d" % len(sent)
        sent.append(producer.send(TOPIC, value) if len(sent) % 100 else send_with_new_producer(value))


def child(number):
    faulthandler.dump_traceback_later(HANG_S, exit=True)
    if number % 3:
        producer.send(TOPIC, b"child %d" % number)
    else:
        send_with_new_producer(b"child %d" % number)


def start(number):
    """Every eighth child ends by shutting its interpreter down, which collects what it has inherited."""
    if number % AT_ONCE:
        process = multiprocessing.get_context("fork").Process(target=child, args=[number])
        process.start()
        return lambda: process.join(2 * HANG_S) or process.kill() or process.join() or process.exitcode
    if not (pid := os.fork()):
        sys.exit(child(number))
    return lambda: os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


ended, sent = threading.Event(), []
sender = threading.Thread(target=keep_sending, daemon=True)
sender.start()
numbers = range(int(sys.argv[1]))
for first in numbers[::AT_ONCE]:
    waits = [start(each) for each in numbers[first : first + AT_ONCE]]
    assert not any(codes := [wait() for wait in waits]), f"the children from {first} on ended with {codes}"
ended.set()
sender.join()
print(len(sent))
