"""The gateway's proto and its stubs, in `v1`, for programs that call a gateway."""
