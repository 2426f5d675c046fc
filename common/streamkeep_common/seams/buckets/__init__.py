"""The implementations of the bucket interface on a folder and on object stores. `opening` chooses one."""
