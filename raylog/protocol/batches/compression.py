"""Compresses and decompresses the records section of a batch. Decompression is streamed and has a size limit, to guard
against compression bombs.

It reads what Kafka reads, and the framings that ``has_kafkas_framing`` tells apart. Snappy data is either raw
(librdkafka, Go) or in xerial framing (Java): an 8-byte magic, two version numbers, then blocks that each have a 4-byte
length.

gzip is read with zlib-ng, which is as strict as the consumers' zlib. ISA-L accepts Huffman codes that zlib rejects.
"""

import struct
import zlib
from collections.abc import Iterator
from typing import Final

import lz4.frame
import pyarrow as pa
from zlib_ng import zlib_ng

from raylog.model.errors import CorruptError
from raylog.model.runtime.buffers import Buffer

NONE: Final = 0
GZIP: Final = 1
SNAPPY: Final = 2
LZ4: Final = 3
ZSTD: Final = 4

CODEC_NAMES: Final = {NONE: "none", GZIP: "gzip", SNAPPY: "snappy", LZ4: "lz4", ZSTD: "zstd"}

CHUNK_BYTES: Final = 256 << 10
"""The largest chunk that ``plain_chunks`` yields."""
CHUNK_BYTES_MIN: Final = 512
"""A size limit allows one chunk for this many bytes, so that it also bounds the time that tiny frames take."""
_SPARE_CHUNKS: Final = 64
_SLICE_BYTES: Final = 64 << 10
"""The chunk size of data that is already in memory. The copies stay in the CPU's cache."""
_GZIP_INPUT_BYTES: Final = 64 << 10
"""The input of one call to zlib, which copies the part that it has not used."""

_SNAPPY: Final = pa.Codec("snappy")
_SNAPPY_RATIO_MAX: Final = 22
"""Snappy's densest element expands 3 bytes to 64."""
_XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
_XERIAL_HEADER_BYTES: Final = 16
_GZIP_MAGIC: Final = b"\x1f\x8b"
_LZ4_MAGIC: Final = b"\x04\x22\x4d\x18"
_LZ4_SKIPPABLE_MAGIC: Final = b"\x2a\x4d\x18"
"""Follows the first byte of a frame that holds no content."""
_LZ4_FLAGS_AT: Final = 4
_LZ4_HEADER_BYTES: Final = 7
_LZ4_INDEPENDENT_BLOCKS: Final = 0x20
_LZ4_BLOCK_CHECKSUMS: Final = 0x10
_LZ4_CONTENT_SIZE: Final = 0x08
_LZ4_CONTENT_CHECKSUM: Final = 0x04
_LZ4_DICTIONARY_ID: Final = 0x01
_I32 = struct.Struct(">i")
_DEFAULT_LEVELS: Final = {GZIP: -1, LZ4: 9, ZSTD: 3}
_GZIP_WINDOW_BITS: Final = 16 + zlib.MAX_WBITS
_GZIP_OR_ZLIB_WINDOW_BITS: Final = 32 + zlib.MAX_WBITS


class ExpansionError(CorruptError):
    """Compressed records expand to more than the caller allows."""


def decompress(codec: int, data: Buffer, *, max_bytes: int) -> Buffer:
    """Decompress ``data``. Raises CorruptError if it is damaged or expands to more than ``max_bytes``."""
    return data if codec == NONE else b"".join(plain_chunks(codec, data, max_bytes=max_bytes))


def plain_chunks(codec: int, data: Buffer, *, max_bytes: int) -> Iterator[bytes]:
    """Do as ``decompress``, but yield the result in chunks, which may be empty.

    Only the codec's window stays in memory, or one snappy block.
    """
    view = memoryview(data)
    if codec == NONE:
        yield from _slices(view)
        return
    if codec not in CODEC_NAMES:
        raise CorruptError(f"{codec} is not a codec that record batches can use.")
    if codec == SNAPPY:
        chunks = _snappy_chunks(view, max_bytes)
    else:
        chunks = _STREAMS[codec](view, min(CHUNK_BYTES, max(max_bytes, 0) + 1))
    size_bytes = 0
    try:
        for count, chunk in enumerate(chunks):
            size_bytes += len(chunk)
            _check_size(max(size_bytes, (count - _SPARE_CHUNKS) * CHUNK_BYTES_MIN), max_bytes)
            yield chunk
    except (OSError, ValueError, RuntimeError, zlib_ng.error) as error:  # type: ignore[misc]
        raise CorruptError(f"Records compressed with {CODEC_NAMES[codec]} cannot be read: {error}.") from error


def has_kafkas_framing(codec: int, data: Buffer) -> bool:
    """Return whether Kafka's consumers can read data that ``decompress`` has read. Java's takes no zlib stream for
    gzip, no xerial version below 1, and of lz4 only one frame of independent blocks, without a dictionary id."""
    if codec == GZIP:
        return _has_at(data, 0, _GZIP_MAGIC)
    if codec == SNAPPY:
        return not _is_xerial_header(data, 0) or _I32.unpack_from(data, len(_XERIAL_MAGIC))[0] >= 1
    if codec == LZ4:
        return (
            _has_at(data, 0, _LZ4_MAGIC)
            and data[_LZ4_FLAGS_AT] & (_LZ4_INDEPENDENT_BLOCKS | _LZ4_DICTIONARY_ID) == _LZ4_INDEPENDENT_BLOCKS
            and _lz4_frame_bytes(data) == len(data)
        )
    return True


def _lz4_frame_bytes(data: Buffer) -> int:
    flags = data[_LZ4_FLAGS_AT]
    at = _LZ4_HEADER_BYTES + (8 if flags & _LZ4_CONTENT_SIZE else 0)
    while size := int.from_bytes(data[at : at + 4], "little") & 0x7FFF_FFFF:
        at += size + (8 if flags & _LZ4_BLOCK_CHECKSUMS else 4)
    return at + (8 if flags & _LZ4_CONTENT_CHECKSUM else 4)


def compress(codec: int, data: Buffer, level: int | None = None) -> Buffer:
    """Compress ``data`` in a form that clients in every language can read. ``level`` has the meaning and default of
    Kafka's ``compression.<codec>.level``."""
    if codec == NONE:
        return data
    if codec == SNAPPY:
        return bytes(_SNAPPY.compress(pa.py_buffer(data)))
    level = _DEFAULT_LEVELS[codec] if level is None else level
    if codec == GZIP:
        return zlib.compress(data, level, _GZIP_WINDOW_BITS)
    if codec == LZ4:
        # In Kafka, the default level selects the fast compressor, and every other level the thorough one.
        effort = 0 if level == _DEFAULT_LEVELS[LZ4] else max(level, lz4.frame.COMPRESSIONLEVEL_MINHC)
        # Java clients reject frames with linked blocks, which are the only kind that pyarrow writes.
        return bytes(lz4.frame.compress(data, compression_level=effort, block_linked=False))
    # Unlike a stream, this takes a level, and records the uncompressed size for consumers to allocate.
    return bytes(pa.Codec("zstd", compression_level=level).compress(pa.py_buffer(data)))


def compress_lz4_tightly(data: Buffer) -> Buffer:
    """Return an lz4 frame of the largest independent blocks, which is about as small as one of linked blocks. Its
    consumers need larger buffers."""
    level, block_size = lz4.frame.COMPRESSIONLEVEL_MINHC, lz4.frame.BLOCKSIZE_MAX4MB
    return bytes(lz4.frame.compress(data, compression_level=level, block_size=block_size, block_linked=False))


def _slices(view: memoryview) -> Iterator[bytes]:
    for at in range(0, len(view), _SLICE_BYTES):
        yield view[at : at + _SLICE_BYTES].tobytes()


def _has_at(data: Buffer, at: int, magic: bytes) -> bool:
    return data[at : at + len(magic)] == magic


def _gzip_chunks(view: memoryview, chunk_bytes: int) -> Iterator[bytes]:
    """Read each member. As in Java, whatever follows the last gzip member is ignored."""
    at, is_gzip = 0, _has_at(view, 0, _GZIP_MAGIC)
    while at < len(view) and (not is_gzip or _has_at(view, at, _GZIP_MAGIC)):
        member = zlib_ng.decompressobj(_GZIP_OR_ZLIB_WINDOW_BITS)
        while not member.eof:
            part = view[at : at + _GZIP_INPUT_BYTES]
            chunk = member.decompress(part, chunk_bytes)
            if not (part or chunk or member.eof):
                raise ValueError("the stream is truncated")
            at += len(part) - len(member.unused_data if member.eof else member.unconsumed_tail)
            yield chunk


def _lz4_chunks(view: memoryview, chunk_bytes: int) -> Iterator[bytes]:
    """Read each frame. As in Java, whatever follows the last one is ignored."""
    at, context = 0, lz4.frame.create_decompression_context()
    while at < len(view) and (not at or _has_at(view, at, _LZ4_MAGIC) or _has_at(view, at + 1, _LZ4_SKIPPABLE_MAGIC)):
        has_ended = False
        while not has_ended:
            chunk, used_bytes, has_ended = lz4.frame.decompress_chunk(context, view[at:], max_length=chunk_bytes)
            if not (used_bytes or chunk or has_ended):
                raise ValueError("the frame is truncated")
            at += used_bytes
            yield chunk


def _zstd_chunks(view: memoryview, chunk_bytes: int) -> Iterator[bytes]:
    with pa.CompressedInputStream(pa.BufferReader(pa.py_buffer(view)), "zstd") as stream:
        while len(chunk := stream.read(chunk_bytes)) == chunk_bytes:
            yield chunk
        yield chunk


_STREAMS: Final = {GZIP: _gzip_chunks, LZ4: _lz4_chunks, ZSTD: _zstd_chunks}


def _snappy_chunks(view: memoryview, max_bytes: int) -> Iterator[bytes]:
    for block in _xerial_blocks(view) if _is_xerial_header(view, 0) else (view,):
        size_bytes = _snappy_size(block)
        if size_bytes > _SNAPPY_RATIO_MAX * len(block):
            raise ValueError(f"a block of {len(block)} bytes declares {size_bytes}")
        _check_size(size_bytes, max_bytes)
        plain = _SNAPPY.decompress(block, size_bytes, asbytes=True)
        yield from _slices(memoryview(plain)) if size_bytes > CHUNK_BYTES else (plain,)


def _xerial_blocks(view: memoryview) -> Iterator[memoryview]:
    """As in Java, another header may follow any block, and an incomplete length at the end is ignored."""
    at = _XERIAL_HEADER_BYTES
    while at + _I32.size <= len(view):
        size_bytes = _I32.unpack_from(view, at)[0]
        if size_bytes < 0 and _is_xerial_header(view, at):
            at += _XERIAL_HEADER_BYTES
            continue
        at += _I32.size
        if not 0 <= size_bytes <= len(view) - at:
            raise ValueError(f"a block of {size_bytes} bytes does not fit into its batch")
        yield view[at : at + size_bytes]
        at += size_bytes


def _is_xerial_header(data: Buffer, at: int) -> bool:
    return _has_at(data, at, _XERIAL_MAGIC) and at + _XERIAL_HEADER_BYTES <= len(data)


def _snappy_size(data: Buffer) -> int:
    """Read the uncompressed size from the unsigned varint at the start of a raw snappy block."""
    size = shift = 0
    for byte in bytes(data[:5]):
        size |= (byte & 0x7F) << shift
        if byte < 0x80:
            return size
        shift += 7
    raise CorruptError("A snappy block has no size.")


def _check_size(size: int, max_bytes: int) -> None:
    if size > max_bytes:
        raise ExpansionError(f"A record batch has more than {max_bytes} bytes uncompressed.")
