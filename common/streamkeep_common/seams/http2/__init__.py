"""A gRPC client on asyncio and h2, for processes in which gRPC's C core cannot run. Needs the `fork` extra.

It does not use grpclib, which breaks the contract of `seams.Channel`: it drops the calls in flight when a
server begins to stop, and the last messages of a stream that the server has ended.
"""
