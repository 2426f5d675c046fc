"""The shop's reader of the gateway. It keeps its cursors outside the clusters, through every procedure."""

import base64
import json
from collections import deque
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.support.ports import HOST, reserve_address
from tests.trials.drills import oracle
from tests.trials.drills.programs import PATIENCE_S, STREAMCTL, DrillError, wait_for
from tests.trials.drills.sites import tls_files

TOPICS = ("orders", "invoices", "visits")
"""Neither compaction nor retention removes their records."""
USER, PASSWORD = "viewer", "a password for drills"
KEPT_CURSORS = 5
"""Of each topic. Old ones are tried again, because a truncated log can grow past them later."""
PAGE = 25


class Viewer:
    def __init__(self, shop, log):
        self._shop, self._log = shop, log
        self._address = reserve_address()
        self._bookmarks = {each: deque(maxlen=KEPT_CURSORS) for each in TOPICS}
        self._gateway = self._cluster = None

    def look(self):
        """Read to the end from every kept cursor, keep a new one, and yield the oracle's differences."""
        with self._shop.live.connect() as admin:
            if USER not in admin.list_users():  # Backups and links carry passwords only on request.
                admin.create_user(USER, PASSWORD)
            cluster = admin.describe_cluster()
            histories = {
                each: (cluster.cluster_epoch, admin.describe_topic(each).topic_id) for each in TOPICS
            }
        self._serve(cluster.cluster_id)
        for topic, kept in self._bookmarks.items():
            answers = []
            for bookmark in (oracle.Bookmark(topic, histories[topic], "earliest", ()), *kept):
                ids, cursor = self._read(topic, bookmark.cursor)
                answers.append("refused" if ids is None else f"{len(bookmark.ids)}+{len(ids)}")
                yield from oracle.continuation(self._shop.ledger, bookmark, histories[topic], ids)
                if ids is not None:
                    latest = oracle.Bookmark(topic, histories[topic], cursor, (*bookmark.ids, *ids))
            kept.append(latest)
            self._log(f"cursors of {topic}: {', '.join(answers)}")

    def _serve(self, cluster_id):
        """The gateway runs through a procedure, unless the clients move to another cluster or release."""
        cluster = (self._shop.live.bootstrap, cluster_id, self._shop.programs.is_released("gateway"))
        if cluster == self._cluster:
            return
        if self._gateway:
            self._gateway.stop()
        words = ["gateway", "--login", "--listen", self._address, "--grpc-listen", f"{HOST}:0"]
        words += ["--bootstrap", cluster[0], "--ca-file", tls_files(self._shop.home, USER)["ca_file"]]
        self._gateway, self._cluster = self._shop.programs.start("gateway", STREAMCTL, words), cluster
        self._gateway.wait_until_ready()

    def _read(self, topic, start):
        """Return the entries' ids and the cursor behind them, or None twice if `start` is refused."""
        ids, page = [], {"more": True, "cursor": start}
        while page["more"]:
            url = f"http://{self._address}/v1/topics/{topic}/records?start={page['cursor']}&limit={PAGE}"
            page = wait_for(lambda url=url: self._get(url), f"the gateway to read {topic}", 0.5)
            if page.get("status") == 410 and start != "earliest":
                return None, None
            if "status" in page:
                raise DrillError(f"the gateway cannot read {topic}: {page}")
            headers = (header for record in page["records"] for header in record["headers"])
            ids += [int(each["value"]) for each in headers if each["name"] == "entry"]
        return ids, page["cursor"]

    def _get(self, url):
        """Return a page or an error, or None if the gateway asks for another try."""
        login = {"authorization": "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()}
        try:
            with urlopen(Request(url, headers=login), timeout=PATIENCE_S) as answer:
                return json.load(answer)
        except HTTPError as error:
            with error:
                refusal = json.load(error)
            self._log(f"the gateway answers {error.code}: {refusal['message']}")
            return None if error.code == 503 else refusal
