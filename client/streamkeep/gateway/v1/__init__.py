"""The gateway's proto and its generated stubs. buf requires the folder to match the proto's package."""
