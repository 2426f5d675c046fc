"""Write the alerts in deploy/monitoring as rules for the Prometheus operator, or check that those are fresh
(`--check`)."""

from __future__ import annotations

import sys

from documents import ROOT, keep

FOLDER = ROOT / "deploy" / "monitoring"

HEAD = """\
# {prefix}alerts.yaml for the Prometheus operator. Written by `make docs`: do not edit.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {prefix}streamkeep
  namespace: streamkeep
spec:
"""


def document(prefix: str) -> str:
    lines = (FOLDER / f"{prefix}alerts.yaml").read_text(encoding="utf-8").splitlines()
    rules = [f"  {line}" if line else "" for line in lines if not line.startswith("#")]
    return HEAD.format(prefix=prefix) + "\n".join(rules) + "\n"


def main() -> int:
    return max(
        keep(FOLDER / f"{prefix}prometheus-rule.yaml", document(prefix), description=__doc__)
        for prefix in ("", "backup-", "streams-")
    )


if __name__ == "__main__":
    sys.exit(main())
