"""Holds the committed cluster metadata and, on the active coordinator, the metadata with pending changes.

An *image* is the immutable cluster metadata as of one log index. Every coordinator applies committed entries
to its *committed* image, which readers see. The active coordinator runs commands against the *proposed*
image, which includes every entry proposed so far, so that a command need not wait for earlier ones to commit.
Uncommitted proposals are dropped when the coordinator stops being active. If its successor commits them, they
are applied like any other entry.
"""

from __future__ import annotations

from collections import deque

from streamkeep_common.image import ClusterImage
from streamkeep_common.image.history import apply_entry
from streamkeep_coordinator.entry_feed import EntryFeed
from streamkeep_proto.v1.metadata_pb2 import MetadataEntry


class Images:
    """Holds the committed metadata image and, on the active coordinator, the image with pending proposals.

    `recovered` and `term` are the image at startup and the Raft term of its last entry. Entries that are
    committed later are also added to `feed`, from which they are streamed to brokers.
    """

    def __init__(self, recovered: ClusterImage, term: int) -> None:
        self.committed = recovered
        self.committed_term = term
        self.feed = EntryFeed(recovered.index)
        self._proposed: ClusterImage | None = None
        self._pending: deque[ClusterImage] = deque()

    @property
    def proposed(self) -> ClusterImage:
        """The metadata including uncommitted proposals, which commands run against.

        It is available only while this coordinator is active, that is, between calls of `begin` and `end`.
        """
        assert self._proposed is not None, "only the active coordinator has a proposed image"
        return self._proposed

    def begin(self) -> None:
        """Start tracking the proposed image: the committed metadata plus changes that are not committed yet.

        This is called when this coordinator becomes active.
        """
        assert self._proposed is None, "this coordinator is already active"
        self._proposed = self.committed

    def end(self) -> None:
        """Stop tracking uncommitted metadata changes, because this coordinator is no longer active.

        Their log entries may or may not be committed later.
        """
        self._proposed = None
        self._pending.clear()

    def propose(self, image: ClusterImage) -> None:
        """Replace the proposed image with `image`, the metadata that results from a newly proposed entry."""
        assert image.index == self.proposed.index + 1, f"image {image.index} after {self.proposed.index}"
        self._proposed = image
        self._pending.append(image)

    def commit(self, entry: MetadataEntry, size: int) -> None:
        """Apply the next committed entry, of `size` bytes. Raises the same errors as `image.apply`."""
        assert entry.index == self.committed.index + 1, f"entry {entry.index} after {self.committed.index}"
        if self._pending:
            image = self._pending.popleft()
            assert image.index == entry.index, f"entry {entry.index} was proposed as {image.index}"
        else:
            image, _ = apply_entry(self.committed, entry)
        self.committed = image
        self.committed_term = entry.term
        self.feed.append(entry, size)

    def install(self, image: ClusterImage, term: int) -> None:
        """Replace the committed image with a snapshot. `term` is the term of the snapshot's last entry."""
        assert self._proposed is None, "an active coordinator must not install a snapshot"
        assert image.index > self.committed.index, f"snapshot {image.index} after {self.committed.index}"
        self.committed = image
        self.committed_term = term
        self.feed.restart(image.index)
