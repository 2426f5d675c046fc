"""The servers that `streamctl` runs beside a cluster, as its clients: the gateway and the schema registry."""
