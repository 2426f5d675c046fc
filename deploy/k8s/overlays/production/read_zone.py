"""Writes the zone of this pod's node to a file: read_zone.py FILE. Pods cannot see their node's labels."""

import json
import os
import ssl
import sys
import urllib.request
from pathlib import Path

LABEL = os.environ.get("ZONE_LABEL", "topology.kubernetes.io/zone")
ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


def main(file: Path) -> None:
    node = os.environ["NODE_NAME"]
    # Kubernetes promises a certificate for this host, but not for the name of its service.
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
    request = urllib.request.Request(
        f"https://{f'[{host}]' if ':' in host else host}:{port}/api/v1/nodes/{node}",
        headers={"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}"},
    )
    # From Python 3.13, the default context refuses CAs without a key usage, such as MicroK8s'.
    trusted = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    trusted.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    trusted.load_verify_locations(ACCOUNT / "ca.crt")
    # NO_PROXY may list only names, such as .svc, so use no proxy for this address.
    handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trusted)
    with urllib.request.build_opener(*handlers).open(request, timeout=10) as response:
        zone = json.load(response)["metadata"]["labels"].get(LABEL, "")
    file.write_text(zone)
    if zone:
        print(f"node {node} is in zone {zone}")
    else:
        print(f"node {node} has no label {LABEL}: the broker has no rack, and replicas may share a zone")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
