"""The client side of work queues.

`consumer` has the public class, `QueueConsumer`. `member` holds the leased jobs and reports their outcomes to
the broker, `handlers` calls the application's handler for each job, `processes` does so in child processes,
`hooks` runs the application's code around the handler, and `letters` writes dead letters.
"""
