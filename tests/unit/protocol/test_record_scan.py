"""A scan reads every framing that Kafka reads, in bounded memory, and wherever its chunks end."""

import gzip
import struct
import tracemalloc
from compression import zstd
from dataclasses import replace
from itertools import product
from random import Random

import lz4.frame
import pytest

from raylog.model.errors import CorruptError
from raylog.protocol.batches.batch import HEADER_BYTES, read_header, with_records
from raylog.protocol.batches.batch_checks import RecordsError, RecordsExpansionError, validate_records
from raylog.protocol.batches.compression import CHUNK_BYTES, GZIP, LZ4, NONE, SNAPPY, ZSTD, compress, decompress
from raylog.protocol.batches.record_scan import leading_records, scan_batch
from raylog.protocol.batches.records import MAX_UNCOMPRESSED_BYTES, Record, decode_records, encode_batch
from tests.harness.damaged_batches import MALFORMED, MISNUMBERED, UNUSUAL, damaged


def xerial(plain, *, version=1, block_bytes=32 << 10):
    blocks = (compress(SNAPPY, plain[at : at + block_bytes]) for at in range(0, len(plain), block_bytes))
    return b"\x82SNAPPY\0" + struct.pack(">ii", version, 1) + b"".join(len(each).to_bytes(4) + each for each in blocks)


def zstd_stream(plain, **options):
    """Return a frame without a content size."""
    frame = zstd.ZstdCompressor(options={zstd.CompressionParameter[name]: value for name, value in options.items()})
    return frame.compress(plain) + frame.flush()


def lz4_frame(plain, **options):
    return lz4.frame.compress(plain, block_linked=False, **options)


def in_parts(encode):
    return lambda plain: b"".join(map(encode, (plain[:3], b"", plain[3:CHUNK_BYTES], plain[CHUNK_BYTES:])))


def named_gzip(plain):
    member = gzip.compress(plain, 1)
    return member[:3] + b"\x0c" + member[4:10] + b"\2\0ab" + b"name\0" + member[10:]


SKIPPABLE = b"\x50\x2a\x4d\x18\2\0\0\0ab"
KEPT = {
    "gzip": (GZIP, lambda plain: gzip.compress(plain, 1)),
    "stored gzip": (GZIP, lambda plain: gzip.compress(plain, 0)),
    "gzip with a name": (GZIP, named_gzip),
    "gzip members": (GZIP, in_parts(lambda plain: gzip.compress(plain, 1))),
    "padded gzip": (GZIP, lambda plain: gzip.compress(plain, 1) + bytes(40)),
    "raw snappy": (SNAPPY, lambda plain: compress(SNAPPY, plain)),
    "xerial": (SNAPPY, xerial),
    "large xerial blocks": (SNAPPY, lambda plain: xerial(plain, block_bytes=1 << 20)),
    "xerial streams": (SNAPPY, in_parts(xerial)),
    "padded xerial": (SNAPPY, lambda plain: xerial(plain) + bytes(3)),
    "lz4": (LZ4, lambda plain: lz4_frame(plain, store_size=False)),
    "lz4 with checksums": (LZ4, lambda plain: lz4_frame(plain, block_checksum=True, content_checksum=True)),
    "large lz4 blocks": (LZ4, lambda plain: lz4_frame(plain, block_size=lz4.frame.BLOCKSIZE_MAX4MB)),
    "zstd": (ZSTD, zstd.compress),
    "zstd without a size": (ZSTD, lambda plain: zstd_stream(plain, checksum_flag=1)),
    "zstd with the largest window": (ZSTD, lambda plain: zstd_stream(plain, window_log=27)),
    "zstd frames": (ZSTD, in_parts(zstd_stream)),
    "skippable zstd frames": (ZSTD, lambda plain: SKIPPABLE + zstd.compress(plain) + SKIPPABLE),
}
CONVERTED = {
    "xerial version 0": (SNAPPY, lambda plain: xerial(plain, version=0)),
    "padded lz4": (LZ4, lambda plain: lz4_frame(plain) + bytes(5)),
    "lz4 frames": (LZ4, in_parts(lz4_frame)),
    "skippable lz4 frames": (LZ4, lambda plain: SKIPPABLE + lz4_frame(plain)),
}
FRAMINGS = KEPT | CONVERTED
LARGE = encode_batch([Record(value=Random(n).randbytes(3000) + bytes(3000), timestamp_ms=n) for n in range(100)])


def packed(plain, codec, body):
    return with_records(replace(read_header(plain), attributes=codec), body)


def validated(batch, header, plain_bytes_max=MAX_UNCOMPRESSED_BYTES):
    return validate_records(batch, header, keeps_times=True, plain_bytes_max=plain_bytes_max)


@pytest.mark.parametrize("framing", FRAMINGS)
def test_every_framing_is_read_up_to_the_limit_and_refused_if_truncated(framing):
    codec, encode = FRAMINGS[framing]
    body, size_bytes = encode(LARGE[HEADER_BYTES:]), len(LARGE) - HEADER_BYTES
    batch, header = packed(LARGE, codec, body)
    valid = validated(batch, header, size_bytes)
    assert valid.records is batch and valid.needs_framing is (framing in CONVERTED)
    assert decode_records(batch) == decode_records(LARGE)
    with pytest.raises(RecordsExpansionError):
        validated(batch, header, size_bytes - 1)
    for cut in (50, len(body) // 2) if "padded" in framing else (1, 4, 8, 50, len(body) // 2):
        with pytest.raises(RecordsError) as refused:
            validated(*packed(LARGE, codec, body[:-cut]))
        assert refused.type is RecordsError


def test_a_gzip_member_with_an_incomplete_huffman_code_is_refused_as_by_consumers():
    member = gzip.compress(b"a")
    block = bytes.fromhex("05e00104000000400000000000000000000000000008000000000000000000000000000000000000008c")
    with pytest.raises(CorruptError, match="invalid literal/lengths set"):
        decompress(GZIP, member[:10] + block + member[-8:], max_bytes=100)


@pytest.mark.parametrize("framing", ["gzip", "lz4"])
def test_empty_frames_count_against_the_limit(framing):
    codec, encode = FRAMINGS[framing]
    with pytest.raises(RecordsExpansionError):
        validated(*packed(LARGE, codec, encode(b"") * 1000), 100_000)


@pytest.mark.long
@pytest.mark.parametrize("framing", ["gzip", "xerial", "large lz4 blocks", "zstd"])
def test_a_record_that_expands_far_is_never_whole_in_memory(framing):
    codec, encode = FRAMINGS[framing]
    plain = encode_batch([Record(value=bytes(20 << 20)), Record(value=b"last")])
    batch, header = packed(plain, codec, encode(plain[HEADER_BYTES:]))
    tracemalloc.start()
    try:
        assert validated(batch, header).records is batch
        assert tracemalloc.get_traced_memory()[1] < 8 * CHUNK_BYTES
    finally:
        tracemalloc.stop()


def outcome(batch):
    try:
        scan = scan_batch(batch, read_header(batch))
    except CorruptError:
        return None
    return scan.summary.oldest_ms, scan.summary.has_all_keys, scan.newest_ms, scan.is_numbered


def in_chunks(batch, size_bytes):
    """Compress a batch so that a scan gets chunks of this size. Below 7, it can skim no record."""
    return packed(batch, SNAPPY, xerial(batch[HEADER_BYTES:], block_bytes=size_bytes))[0]


VARIED = encode_batch(
    [
        Record(key=b"k", value=b"v" * 70, timestamp_ms=500, headers=(("h", b"1"), ("", None))),
        Record(key=b"", timestamp_ms=-1),
        Record(key=b"k", value=b"", timestamp_ms=2**60),
        Record(key=b"k", value=b"v", timestamp_ms=7),
    ]
)


def test_the_summary_ignores_missing_timestamps():
    assert outcome(VARIED) == (7, True, 2**60, True)
    assert outcome(encode_batch([Record(timestamp_ms=-1)])) == (2**63 - 1, False, -1, True)


@pytest.mark.parametrize("damage", [*MALFORMED, *MISNUMBERED, *UNUSUAL])
def test_the_outcome_does_not_depend_on_where_chunks_end(damage):
    for place in 1, 3:
        batch = damaged(VARIED, damage, NONE, place)
        assert (outcome(batch) is None) is (damage in MALFORMED)
        assert {outcome(in_chunks(batch, size)) for size in (1, 7, 8, 13, 95, 100)} == {outcome(batch)}


@pytest.mark.long
def test_skimming_agrees_with_reading_whatever_byte_is_changed():
    for position, changed in product(range(HEADER_BYTES, len(VARIED)), (*range(5), 0x7E, 0x80, 0x81, 0xFF)):
        batch = VARIED[:position] + bytes([changed]) + VARIED[position + 1 :]
        assert outcome(batch) == outcome(in_chunks(batch, 6))


def test_a_null_key_with_a_padded_length_is_missing():
    batch, _ = packed(encode_batch([Record(timestamp_ms=5)]), NONE, b"\x0e\0\0\0\x81\0\1\0")
    assert outcome(batch) == (5, False, 5, True)


@pytest.mark.parametrize("codec", [NONE, LZ4])
def test_only_the_leading_records_of_a_large_batch_are_listed(codec):
    batch, header = packed(LARGE, codec, compress(codec, LARGE[HEADER_BYTES:]))
    assert leading_records(batch, header, len(LARGE)) == [(n, False) for n in range(100)]
    assert leading_records(batch, header, CHUNK_BYTES) in ([(n, False) for n in range(count)] for count in (43, 44))
