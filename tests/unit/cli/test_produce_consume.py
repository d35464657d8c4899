"""Round trips from ``produce`` to ``consume``, through real clients and librdkafka's mock cluster."""

import json
import subprocess
import sys
import warnings
from pathlib import Path
from typing import Any
from zlib import crc32

import pytest

with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # kafka-python warns on import
    from kafka.partitioner.default import murmur2


def lines_of(outcome: Any) -> list[str]:
    assert outcome.code == 0, outcome.err
    return sorted(outcome.out.splitlines())


def read_all(cli: Any, kafka: str, topic: str, *options: str) -> list[str]:
    return lines_of(cli("consume", topic, "-b", kafka, "--from-beginning", "--exit", *options))


def test_lines_round_trip_unchanged(cli: Any, mock_kafka: str) -> None:
    outcome = cli("produce", "lines", "-b", mock_kafka, stdin=b"one\n\ntwo words\nlast without end")
    assert outcome.code == 0
    assert outcome.err.startswith("The value of 1 record is blank.\nWrote 4 records (28 bytes) to 'lines' in ")
    assert read_all(cli, mock_kafka, "lines") == ["", "last without end", "one", "two words"]


@pytest.mark.long
def test_windows_line_endings_and_byte_order_marks_are_handled(cli: Any, mock_kafka: str) -> None:
    stdin = "café\r\nkept\rinside\r\n".encode("utf-8-sig")
    assert cli("produce", "windows", "-b", mock_kafka, stdin=stdin).code == 0
    values = {json.loads(line)["value"] for line in read_all(cli, mock_kafka, "windows", "--json")}
    assert values == {"café", "kept\rinside"}

    outcome = cli("produce", "windows", "-b", mock_kafka, stdin="one\r\n".encode("utf-16"))
    assert outcome.code == 1
    assert "is saved in UTF-16: save it as UTF-8" in outcome.err


def test_lines_with_the_same_key_go_to_one_partition_in_order(cli: Any, mock_kafka: str) -> None:
    stdin = "".join(f"k{number % 5}|v{number}\n" for number in range(100)).encode()
    outcome = cli("produce", "keyed", "-b", mock_kafka, "--key-separator", "|", "--json", stdin=stdin)
    assert json.loads(outcome.out) == {
        "topic": "keyed",
        "records": 100,
        "bytes": 490,
        "seconds": pytest.approx(0, abs=60),
    }
    records = [json.loads(line) for line in read_all(cli, mock_kafka, "keyed", "--json")]
    by_key: dict[str, list[dict[str, Any]]] = {}
    for record in sorted(records, key=lambda record: (record["partition"], record["offset"])):
        by_key.setdefault(record["key"], []).append(record)
    assert len(by_key) == 5
    for key, found in by_key.items():
        assert len({record["partition"] for record in found}) == 1
        assert [record["value"] for record in found] == [f"v{n}" for n in range(100) if f"k{n % 5}" == key]


@pytest.mark.long
@pytest.mark.parametrize("separator", [r"\t", "\t", "::"])
def test_a_separator_may_be_an_escape(cli: Any, mock_kafka: str, separator: str) -> None:
    topic = f"separated-{separator.encode().hex()}"
    mark = {r"\t": "\t"}.get(separator, separator)
    assert cli("produce", topic, "-b", mock_kafka, "-K", separator, stdin=f"k{mark}v{mark}w\n".encode()).code == 0
    assert read_all(cli, mock_kafka, topic, "--format", r"%k>%s\n") == [f"k>v{mark}w"]


def test_a_file_with_a_bad_line_writes_nothing(cli: Any, mock_kafka: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"k:v\n" * 5000 + b"nothing\n")
    outcome = cli("produce", "bad-file", "-b", mock_kafka, "-K", ":", "-f", str(tmp_path / "file"))
    assert outcome.code == 1
    assert "Line 5001 has no key separator ':'" in outcome.err
    assert "No records were written." in outcome.err
    assert read_all(cli, mock_kafka, "bad-file") == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("line", "problem"),
    [(b"nothing", "has no key separator"), (b"k:" + b"x" * 1_100_000, "is too large")],
    ids=["key", "size"],
)
def test_the_error_for_a_bad_line_in_a_stream_says_where_to_resume(
    cli: Any, mock_kafka: str, line: bytes, problem: str
) -> None:
    topic = f"bad-stream-{len(line)}"
    outcome = cli("produce", topic, "-b", mock_kafka, "-K", ":", stdin=b"k:1\n\nk:2\n" + line + b"\nk:3\n")
    assert outcome.code == 1
    assert f"Line 4 {problem}" in outcome.err
    assert "Wrote 2 records from the lines before it. To avoid duplicates, resume at line 4" in outcome.err
    assert read_all(cli, mock_kafka, topic) == ["1", "2"]


@pytest.mark.long
@pytest.mark.parametrize("end", [b"\n", b"\r\n", b"\r"])
def test_blank_lines_between_keyed_records_are_skipped(cli: Any, mock_kafka: str, tmp_path: Path, end: bytes) -> None:
    topic = f"blank-{end.hex()}"
    (tmp_path / "file").write_bytes(end.join([b"a:1", b" ", b"b:2", b"", b""]))
    assert cli("produce", topic, "-b", mock_kafka, "-K", ":", "-f", str(tmp_path / "file")).code == 0
    assert read_all(cli, mock_kafka, topic, "--format", r"%k>%s\n") == ["a>1", "b>2"]


def test_a_separator_with_an_invalid_escape_is_refused(cli: Any, mock_kafka: str) -> None:
    outcome = cli("produce", "escapes", "-b", mock_kafka, "-K", "\\")
    assert outcome.code == 1
    assert "has an invalid escape" in outcome.err


def test_a_whole_file_is_one_record_with_key_headers_and_partition(cli: Any, mock_kafka: str, tmp_path: Path) -> None:
    content = bytes(range(256)) * 100
    (tmp_path / "file").write_bytes(content)
    options = ("--whole", "--key", "name", "-H", "a=1", "-H", "b=2=3", "--partition", "2", "--compression", "lz4")
    assert cli("produce", "files", "-b", mock_kafka, "-f", str(tmp_path / "file"), *options).code == 0
    (record,) = (json.loads(line) for line in read_all(cli, mock_kafka, "files", "--json"))
    assert record["partition"] == 2
    assert record["key"] == "name"
    assert record["headers"] == [{"name": "a", "value": "1"}, {"name": "b", "value": "2=3"}]
    import base64

    assert base64.b64decode(record["value_base64"]) == content


@pytest.mark.long
def test_headers_with_the_same_name_are_all_sent_in_order(cli: Any, mock_kafka: str) -> None:
    assert cli("produce", "repeats", "-b", mock_kafka, "-H", "a=1", "-H", "b=2", "-H", "a=3", stdin=b"v").code == 0
    (record,) = map(json.loads, read_all(cli, mock_kafka, "repeats", "--json"))
    assert [(each["name"], each["value"]) for each in record["headers"]] == [("a", "1"), ("b", "2"), ("a", "3")]


@pytest.mark.long
@pytest.mark.parametrize(
    ("topic", "options", "hash_of"),
    [("crc32", ("-X", "partitioner=consistent_random"), crc32), ("murmur2", (), murmur2)],
)
def test_keys_are_hashed_as_the_help_says(
    cli: Any, mock_kafka: str, topic: str, options: tuple[str, ...], hash_of: Any
) -> None:
    keys = [b"k%d" % number for number in range(20)]
    stdin = b"".join(key + b":v\n" for key in keys)
    assert cli("produce", topic, "-b", mock_kafka, "-K", ":", *options, stdin=stdin).code == 0
    records = map(json.loads, read_all(cli, mock_kafka, topic, "--json"))
    assert {each["key"].encode(): each["partition"] for each in records} == {key: hash_of(key) % 4 for key in keys}


@pytest.mark.long
def test_options_control_where_consuming_starts_and_ends(cli: Any, mock_kafka: str) -> None:
    stdin = b"".join(b"%d\n" % number for number in range(10))
    assert cli("produce", "starts", "-b", mock_kafka, "--partition", "1", stdin=stdin).code == 0

    def read(*options: str) -> list[str]:
        return lines_of(cli("consume", "starts", "-b", mock_kafka, *options))

    assert read("--offset", "7", "--exit") == ["7", "8", "9"]
    assert read("--offset", "-2", "--exit") == ["8", "9"]
    assert read("--offset", "-99", "--max", "3", "-p", "1") == ["0", "1", "2"]
    assert read("--offset", "10", "--exit") == []
    assert "is beyond the end" in cli("consume", "starts", "-b", mock_kafka, "--offset", "11", "--exit").err
    assert read("--exit") == [str(number) for number in range(10)]
    assert read("--from-beginning", "--exit", "--partition", "0") == []
    assert read("--from-beginning", "--idle", "3") == [str(number) for number in range(10)]
    outcome = cli("consume", "starts", "-b", mock_kafka, "-p", "4")
    assert outcome.code == 1
    assert "no partition 4: it has 0 to 3" in outcome.err


@pytest.mark.long
def test_a_group_commits_only_the_printed_records(cli: Any, mock_kafka: str) -> None:
    from confluent_kafka import Consumer, TopicPartition

    cli("produce", "grouped", "-b", mock_kafka, "--partition", "1", stdin=b"a\nb\nc\nd\n")
    member = ("consume", "grouped", "-b", mock_kafka, "--group", "g", "--from-beginning")
    assert lines_of(cli(*member, "--max", "3")) == ["a", "b", "c"]
    observer = Consumer({"bootstrap.servers": mock_kafka, "group.id": "g"})
    (committed,) = observer.committed([TopicPartition("grouped", 1)], timeout=10)
    observer.close()
    assert committed.offset == 3


@pytest.mark.long
def test_consuming_does_not_create_a_missing_topic(cli: Any, mock_kafka: str) -> None:
    for _ in range(2):
        outcome = cli("consume", "never-made", "-b", mock_kafka)
        assert outcome.code == 1
        assert "There is no topic 'never-made', or you are not authorised to see it: create it" in outcome.err


@pytest.mark.long
def test_consume_exits_quietly_when_its_output_pipe_is_closed(cli: Any, mock_kafka: str) -> None:
    cli("produce", "long", "-b", mock_kafka, stdin=b"x" * 99 + b"\n" + b"y" * 99 + b"\n" * 20_000)
    command = f"'{sys.executable}' -m raylog.cli.main consume long -b {mock_kafka} --from-beginning | head -n 1"
    piped = subprocess.run(["bash", "-c", command], capture_output=True, check=False, timeout=60)
    assert len(piped.stdout.splitlines()) == 1
    assert piped.stderr == b""


@pytest.mark.long
def test_topics_are_listed(cli: Any, mock_kafka: str) -> None:
    cli("produce", "listed", "-b", mock_kafka, stdin=b"x\n")
    assert {"name": "listed", "partitions": 4} in json.loads(cli("topics", "list", "-b", mock_kafka, "--json").out)
    assert " listed " in cli("topics", "list", "-b", mock_kafka).out
