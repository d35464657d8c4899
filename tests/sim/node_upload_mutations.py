"""Guards of the uploads that a node's gateways share, as in ``tests.sim.mutations``."""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Any
from unittest.mock import patch

from raylog.gateway.uploads import messages
from raylog.gateway.uploads.node_uploads import NodeUploads
from raylog.gateway.uploads.writer import encode_sorted
from raylog.model.errors import RetryError
from raylog.storage.keys import upload_key
from raylog.storage.slot_format import WRITER_ID_BYTES
from tests.sim.detection.anomalies import LOST_WRITE, UNREADABLE
from tests.sim.detection.mutation import mutation


@mutation(anomaly=UNREADABLE, directed="lost_uploaders")
def siblings_get_locations_after_the_put() -> Iterator[None]:
    """A writer responds to its siblings as soon as it knows where their batches will be."""
    right = NodeUploads._write_parts

    async def write_parts(self: NodeUploads, joined: Any, own: Any) -> Any:
        writer, uploads = self.writer, {}
        await writer.store_clock.wait()
        await asyncio.sleep(0.01)
        self._refuse_further_parts(joined)
        for part in joined.parts.values():
            number = writer._draw_number()
            uploads[number], locations = encode_sorted(number, bytes(WRITER_ID_BYTES), part.batches)
            part.locations.set_result(locations)
        own_locations = await right(self, joined, own)
        for number, content in uploads.items():
            with suppress(RetryError):
                await writer._store.put_if_absent(upload_key(number), content)
        return own_locations

    with patch.object(NodeUploads, "_write_parts", write_parts):
        yield


@mutation(anomaly=f"{UNREADABLE}|{LOST_WRITE}", directed="lost_uploaders")
def locations_keep_the_order_of_their_part() -> Iterator[None]:
    """A writer returns a sibling's locations in the order in which the batches are stored."""
    right = messages.encode_locations
    with patch.object(messages, "encode_locations", lambda locations: right(sorted(locations))):
        yield
