"""Write the tables of APIs and topic configs into the Kafka reference, or check that they are fresh.

`python scripts/kafka_doc.py` writes them; with `--check` the exit status is 1 if they differ.
"""

from __future__ import annotations

import sys

from documents import ROOT, keep, with_part

from streamkeep_broker.kafka.configs import config_table
from streamkeep_broker.kafka.registry import api_table

DOCUMENT = ROOT / "docs/reference/kafka-compatibility.md"


def main() -> int:
    text = with_part(DOCUMENT.read_text(encoding="utf-8"), "apis", api_table())
    return keep(DOCUMENT, with_part(text, "configs", config_table()), description=__doc__)


if __name__ == "__main__":
    sys.exit(main())
