"""Decodes keys and values that carry a schema id, for display on the records page.

This always runs in the console's process, with the user's credentials, even for rows that Ray tasks have found.
"""

from raylog.client.connection import Servers
from raylog.client.decoding import Part, RecordDecoder, with_header_id
from raylog.console.record_reader import Row, TopicReader, content
from raylog.model.errors import RaylogError


class RowDecoder:
    """Decodes record keys and values with their registered schemas, for one request of the records page."""

    def __init__(self, servers: Servers, topic: str, reader: TopicReader, bytes_max: int) -> None:
        self._failures: list[RaylogError] = []
        self._decoder = RecordDecoder(servers, topic, on_failure=self._failures.append)
        self._reader = reader
        self._bytes_max = bytes_max

    def decode(self, row: Row) -> Row:
        """Decode a record's key and value with their schemas, for display. Update the record's ``row`` in place and
        return it.

        The raw bytes come from the row's ``encoded`` entry, which is removed. Each decoded key or value gains the
        entries ``decoded`` (JSON text) and ``schema``. If the schemas cannot be read, the row gains ``schema_error``.
        """
        for part, (data, is_cut) in row.pop("encoded").items():
            if found := self._decoder.decode(part, self._fetch_whole(row, part, data) if is_cut else data, ()):
                row[part] |= {
                    "decoded": content(found.json.encode(), self._bytes_max),
                    "schema": {"type": found.schema_type, "id": found.schema_id},
                }
            elif self._failures:
                row["schema_error"] = str(self._failures[0])
        return row

    def _fetch_whole(self, row: Row, part: Part, prefix: bytes) -> bytes | None:
        """Fetch a record again, because its key or value was truncated to ``prefix``. Return the complete bytes, which
        begin with the schema id.

        Returns None if the schema is not registered, or if the record no longer exists.
        """
        if not self._decoder.has_schema(part, prefix):
            return None
        found = self._reader.read_one(row["partition"], row["offset"])
        return found and with_header_id(part, getattr(found.record, part) or b"", found.record.headers)
