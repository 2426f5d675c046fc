"""`streamctl cluster prepare`: the files that run a secured cluster under systemd."""
