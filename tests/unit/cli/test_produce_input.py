"""``raylog produce`` holds about one record in memory, whatever its input."""

import io
import random
from typing import Any

import pytest

from raylog.cli.records.produce_input import InputFormat, LineError
from raylog.model.errors import InvalidError

LIMIT = 1000


def values(source: io.BytesIO, *, whole: bool = False, separator: str | None = None) -> list[bytes]:
    return [line.value for line in InputFormat(None, separator, whole=whole, record_bytes_max=LIMIT).records(source)]


@pytest.mark.parametrize(("before", "number"), [(b"", 1), (b"a\nb\r\n", 3), (b"a\rb\r", 3)])
def test_reading_stops_within_an_oversized_line(before: bytes, number: int) -> None:
    source = io.BytesIO(before + b"x" * 100 * LIMIT)
    with pytest.raises(LineError) as raised:
        values(source)
    assert f"Line {number} is too large for a record" in str(raised.value.after_writing(0))
    assert source.tell() < 4 * LIMIT


def test_reading_stops_within_an_oversized_whole_input() -> None:
    assert values(io.BytesIO(b"\n" * LIMIT), whole=True) == [b"\n" * LIMIT]
    source = io.BytesIO(b"\n" * 100 * LIMIT)
    with pytest.raises(InvalidError, match="The input is too large for a record"):
        values(source, whole=True)
    assert source.tell() < 2 * LIMIT


@pytest.mark.parametrize("end", [b"\n", b"\r\n", b"\r"])
@pytest.mark.parametrize("mark", [b"", b"\xef\xbb\xbf"])
def test_lines_up_to_the_limit_are_kept(end: bytes, mark: bytes) -> None:
    draw = random.Random(1)
    lines = [
        bytes(draw.choices(b"a\x85\x0b\xff", k=size)) for size in (LIMIT, 0, *draw.sample(range(LIMIT), 20), LIMIT)
    ]
    for last in (end, b""):
        assert values(io.BytesIO(mark + end.join(lines) + last)) == lines
    separator = "-" * 50
    assert (
        values(io.BytesIO(mark + b"".join(separator.encode() + line + end for line in lines)), separator=separator)
        == lines
    )


def test_no_part_of_an_oversized_line_with_carriage_returns_becomes_a_record() -> None:
    records = InputFormat(None, None, whole=False, record_bytes_max=LIMIT).records(
        io.BytesIO(b"a\r" * 5 * LIMIT + b"\n")
    )
    with pytest.raises(LineError):
        next(records)


def test_a_long_stream_with_carriage_returns_is_refused_with_the_remedy() -> None:
    class Stream(io.BytesIO):
        def seekable(self) -> bool:
            return False

    assert values(Stream(b"a\rb\r")) == [b"a", b"b"]
    with pytest.raises(LineError) as raised:
        values(Stream(b"a\r" * LIMIT))
    assert "convert CR line endings to LF" in str(raised.value.after_writing(0))


def test_bytes_pass_unchanged() -> None:
    assert values(io.BytesIO(b"\xef\xbb\xbfa\rb\n\xe9\r\r\n\xef\xbb\xbf")) == [b"a\rb", b"\xe9\r", b"\xef\xbb\xbf"]


@pytest.mark.parametrize("encoding", ["UTF-16", "UTF-32"])
@pytest.mark.parametrize("order", ["LE", "BE"])
def test_a_wide_encoding_is_refused(encoding: str, order: str) -> None:
    with pytest.raises(InvalidError, match=f"is saved in {encoding}: save it as UTF-8"):
        values(io.BytesIO("\ufeffone\n".encode(f"{encoding}-{order}")))


@pytest.mark.long
def test_the_limit_follows_the_clients_property(cli: Any, mock_kafka: str) -> None:
    arguments, stdin = ("produce", "large", "-b", mock_kafka), b"a\n" + b"x" * 1_500_000 + b"\n"
    refused = cli(*arguments, stdin=stdin)
    assert refused.code == 1
    assert "Line 2 is too large for a record" in refused.err
    assert "Wrote 1 record from the lines before it" in refused.err
    assert "Wrote 2 records" in cli(*arguments, "-X", "message.max.bytes=2000000", stdin=stdin).err
