"""Runs a queue's handlers in child processes, for `QueueConsumer.run(processes=N)`.

`parent` supervises the children, `child` is their main program, and `messages` is what the two exchange.
"""
