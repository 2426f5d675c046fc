"""The application in a pool that replaces its children. Each line of the input is a request."""

import multiprocessing

from tests.trials.forks.app import handle

pool = multiprocessing.get_context("fork").Pool(2, maxtasksperchild=5)
with open(0, closefd=False) as requests:  # A child would inherit the lock of sys.stdin.
    for line in requests:
        pool.apply(handle, [int(line)])
pool.close()
pool.join()
