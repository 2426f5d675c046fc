"""In-process implementations of the network (without sockets) and the disk (without files).

They are for tests that need real coordinators and brokers that start quickly. Unlike the simulator in
`tests/simulator`, they inject no faults, except that a server can be killed. This package must not import
grpc.
"""
