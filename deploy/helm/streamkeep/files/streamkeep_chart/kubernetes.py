"""Reads and writes the objects of one namespace, with the pod's service account."""

from __future__ import annotations

import base64
import json
import os
import ssl
import urllib.error
import urllib.request
from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlencode

from streamkeep_chart.plan import JobError, Plan

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
TIMEOUT_S = 30

Resource = dict[str, Any]


class Namespace(Protocol):
    """`kind` is a core resource in the plural, such as `secrets`."""

    def get(self, kind: str, name: str) -> Resource | None:
        """Return the object, or None if it does not exist."""

    def find(self, kind: str, labels: Mapping[str, str]) -> list[Resource]:
        """Return the objects that have these labels."""

    def save(self, kind: str, resource: Resource) -> None:
        """Create the object, or update one that `get` returned. Fails if somebody else has done so first."""


class ApiServer:
    """A namespace of the cluster in which this pod runs."""

    def __init__(self, namespace: str) -> None:
        self._url = f"https://{_address()}/api/v1/namespaces/{namespace}"

    def get(self, kind: str, name: str) -> Resource | None:
        return self._request("GET", f"{kind}/{name}", None)

    def find(self, kind: str, labels: Mapping[str, str]) -> list[Resource]:
        query = urlencode({"labelSelector": ",".join(map("=".join, labels.items()))})
        return list((self._request("GET", f"{kind}?{query}", None) or {})["items"])

    def save(self, kind: str, resource: Resource) -> None:
        if "resourceVersion" in resource["metadata"]:
            self._request("PUT", f"{kind}/{resource['metadata']['name']}", resource)
        else:
            self._request("POST", kind, resource)

    def _request(self, method: str, path: str, body: Resource | None) -> Resource | None:
        try:
            token = (ACCOUNT / "token").read_text(encoding="ascii")
            # From Python 3.13, the default context refuses CAs without a key usage, such as MicroK8s'.
            trusted = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            trusted.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
            trusted.load_verify_locations(ACCOUNT / "ca.crt")
        except OSError as error:
            raise JobError(f"the pod's service account cannot be read: {error}") from None
        request = urllib.request.Request(
            f"{self._url}/{path}",
            data=None if body is None else json.dumps(body).encode(),
            headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
            method=method,
        )
        # NO_PROXY may list only names, such as .svc, so use no proxy for this address.
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trusted)
        try:
            with urllib.request.build_opener(*handlers).open(request, timeout=TIMEOUT_S) as response:
                return dict(json.load(response))
        except urllib.error.HTTPError as error:
            if method == "GET" and error.code == HTTPStatus.NOT_FOUND:
                return None
            reason = error.read().decode(errors="replace")
            raise JobError(f"Kubernetes refused {method} {path}: {reason}") from None
        except OSError as error:
            raise JobError(f"Kubernetes' API server did not answer {method} {path}: {error}") from None


def _address() -> str:
    """Kubernetes promises a certificate for this host, but not for the name of its service."""
    host = os.environ.get("KUBERNETES_SERVICE_HOST", "kubernetes.default.svc")
    return f"{f'[{host}]' if ':' in host else host}:{os.environ.get('KUBERNETES_SERVICE_PORT', '443')}"


def unmanaged(plan: Plan, name: str) -> Resource:
    """Return a new object that is in no manifest, and so outlives the release."""
    # Argo CD can take an object with the label `instance` for its own, and prune it for being in no manifest.
    labels = {"app.kubernetes.io/part-of": "streamkeep", "streamkeep/cluster": plan.name}
    return {"metadata": {"name": name, "labels": labels}}


def secret_files(secret: Resource | None) -> dict[str, bytes]:
    """Return the contents of a secret by key. A missing secret has none."""
    return {key: base64.b64decode(text) for key, text in (secret or {}).get("data", {}).items()}


def secret_data(files: Mapping[str, bytes]) -> dict[str, str]:
    """Return the `data` of a secret with these contents."""
    return {key: base64.b64encode(content).decode() for key, content in files.items()}
