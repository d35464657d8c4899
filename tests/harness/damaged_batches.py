"""Batches as a faulty producer sends them: with a valid header and checksum, but damaged records."""

import zlib
from collections.abc import Callable
from dataclasses import replace

import lz4.frame

from raylog.protocol.batches.batch import HEADER_BYTES, BatchHeader, read_header, with_records
from raylog.protocol.batches.batch_checks import Validated
from raylog.protocol.batches.compression import GZIP, LZ4, NONE, compress
from raylog.protocol.batches.record_scan import RecordSummary, Scan
from raylog.protocol.varints import append_varint, read_varint


def _varints(*values: int) -> bytes:
    encoded = bytearray()
    for value in values:
        append_varint(encoded, value)
    return bytes(encoded)


def _sized(*parts: bytes, error: int = 0) -> bytes:
    return _varints(sum(map(len, parts)) + error) + b"".join(parts)


_Damage = Callable[[bytes, bytes, bytes], bytes]
"""Encodes a record from its attributes and timestamp, its offset delta, and the rest."""
_KEY, _VALUE, _NO_HEADERS = _sized(b"k0"), _sized(b"v"), _varints(0)


def _ending(*fields: bytes) -> _Damage:
    return lambda head, offset, _: _sized(head, offset, *fields)


MALFORMED: dict[str, _Damage] = {
    "truncated": lambda *parts: _sized(*parts)[:-3],
    "missing": lambda *_: b"",
    "repeated": lambda *parts: 2 * _sized(*parts),
    "stray byte": lambda *parts: _sized(*parts) + b"\0",
    "padded": lambda *parts: _sized(*parts, b"\0"),
    "length too high": lambda *parts: _sized(*parts, error=1),
    "length too low": lambda *parts: _sized(*parts, error=-1),
    "negative length": lambda *parts: _varints(-1) + b"".join(parts),
    "endless timestamp": lambda _, offset, rest: _sized(b"\0", b"\x80" * 10, b"\0", offset, rest),
    "endless key length": _ending(b"\x80" * 5, b"\0", _VALUE, _NO_HEADERS),
    "key overruns": _ending(_sized(b"k0", error=10**6), _VALUE, _NO_HEADERS),
    "value overruns": _ending(_KEY, _sized(b"v", error=2), _NO_HEADERS),
    "no header count": _ending(_KEY, _VALUE),
    "negative header count": _ending(_KEY, _VALUE, _varints(-1)),
    "huge header count": _ending(_KEY, _VALUE, _varints(2**31 - 1)),
    "null header name": _ending(_KEY, _VALUE, _varints(1, -1, -1)),
    "header overruns": _ending(_KEY, _VALUE, _varints(1), _sized(b"h"), _varints(3)),
}
MISNUMBERED: dict[str, _Damage] = {
    "offset too high": lambda head, _, rest: _sized(head, _varints(5000), rest),
    "offset repeated": lambda head, offset, rest: _sized(head, _varints(read_varint(offset, 0)[0] - 1), rest),
}
UNUSUAL: dict[str, _Damage] = {
    "record attributes": lambda head, offset, rest: _sized(b"\xff", head[1:], offset, rest),
    "padded varint": _ending(_KEY, _VALUE, b"\x80\0"),
    "null of length -2": _ending(_KEY, _varints(-2), _NO_HEADERS),
    "binary header name": _ending(_KEY, _VALUE, _varints(1), _sized(b"\xff"), _VALUE),
}
"""Kafka accepts these."""


def _linked_lz4(plain: bytes) -> bytes:
    frame = lz4.frame.LZ4FrameCompressor(block_linked=True)
    return frame.begin() + frame.compress(plain) + frame.flush()


MISCOMPRESSED: dict[str, Callable[[int, bytes], tuple[int, bytes]]] = {
    "not compressed": lambda codec, plain: (codec, b"\x7f" + plain),
    "stream cut short": lambda codec, plain: (codec, compress(codec, plain)[:-2]),
}
MISFRAMED: dict[str, Callable[[int, bytes], tuple[int, bytes]]] = {
    "zlib for gzip": lambda _, plain: (GZIP, zlib.compress(plain)),
    "linked lz4 blocks": lambda _, plain: (LZ4, _linked_lz4(plain)),
    "two lz4 frames": lambda _, plain: (LZ4, compress(LZ4, plain[:3]) + compress(LZ4, plain[3:])),
}
"""Kafka rejects these, and Raylog converts them."""
UNREADABLE = (*MALFORMED, *MISCOMPRESSED)
DAMAGES = (*UNREADABLE, *MISFRAMED, *MISNUMBERED, *UNUSUAL)


def unvalidated(batch: bytes, header: BatchHeader, **_: object) -> Validated:
    """Stand in for ``validate_records``, to store a damaged batch as releases up to 0.6.0 could."""
    summary = RecordSummary(header.base_timestamp_ms, True)
    return Validated(batch, header, Scan(summary, header.max_timestamp_ms, True, header.size_bytes))


def damaged(batch: bytes, damage: str, codec: int = NONE, place: int = -1) -> bytes:
    """Compress a batch, with one of ``DAMAGES`` in its compression or in the record at ``place``."""
    header, plain = read_header(batch), batch[HEADER_BYTES:]
    if miscompress := (MISCOMPRESSED | MISFRAMED).get(damage):
        codec, body = miscompress(codec or GZIP, plain)
    else:
        end = 0
        for _ in range(place % header.record_count + 1):
            size, head_at = read_varint(plain, start := end)
            end = head_at + size
        offset_at = read_varint(plain, head_at + 1)[1]
        rest_at = read_varint(plain, offset_at)[1]
        parts = plain[head_at:offset_at], plain[offset_at:rest_at], plain[rest_at:end]
        body = compress(codec, plain[:start] + (MALFORMED | MISNUMBERED | UNUSUAL)[damage](*parts) + plain[end:])
    return with_records(replace(header, attributes=header.attributes | codec), body)[0]
