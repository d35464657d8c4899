"""The bench's arithmetic and its page: what a reader of docs/performance.md relies on."""

import re
from pathlib import Path

import pytest

from bench import report
from bench.clients.latency import percentiles
from bench.measures import MEASURES, Figure
from bench.runs import Results
from bench.servers import RaylogServer
from bench.tables.__main__ import PARTS as TABLE_PARTS


def results(values: dict[str, list[tuple[float, float]]]) -> Results:
    """Per server, (MB/s, ms) of each round."""
    made = Results()
    for name, rounds in values.items():
        server = RaylogServer(name=name, title=name.title(), wal="file")
        for rate, latency in rounds:
            made.add(server, Figure(name="produce", value=rate, unit="MB/s"))
            made.add(server, Figure(name="p99", value=latency, unit="ms", better="lower"))
    return made


def test_a_ratio_above_one_means_better_whatever_the_unit() -> None:
    made = results({"file": [(200, 5)], "kafka": [(100, 10)]})
    assert report.rows(made, "file") == [
        ["", "File", "Kafka", "vs kafka"],
        ["produce, MB/s", "200", "100", "2.00x"],
        ["p99, ms", "5.00", "10.0", "2.00x"],
    ]


def test_ratios_are_taken_within_a_round() -> None:
    # The machine was three times as slow in the second round, for both.
    made = results({"file": [(300, 1), (110, 1), (330, 1)], "kafka": [(300, 1), (100, 1), (300, 1)]})
    assert made.ratio("file", "kafka", "produce") == pytest.approx(1.1)
    assert made.value("file", "produce") == 300


def test_a_ratio_of_two_rounds_reads_the_same_in_both_directions() -> None:
    # Kafka's latency was 100 times as high in one round, and half as high in the other.
    made = results({"file": [(1, 5), (1, 10)], "kafka": [(1, 500), (1, 5)]})
    ours, theirs = made.ratio("kafka", "file", "p99"), made.ratio("file", "kafka", "p99")
    assert ours == pytest.approx(50**0.5)
    assert theirs == pytest.approx(1 / ours)


def test_without_the_compared_server_there_are_no_ratios() -> None:
    assert report.rows(results({"kafka": [(1, 1)]}), "file")[0] == ["", "Kafka"]


def test_rewriting_a_section_keeps_the_rest_of_its_page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    other, page = tmp_path / "other.md", tmp_path / "performance.md"
    other.write_text("<!-- b:begin -->\nkept\n<!-- b:end -->\n")
    page.write_text("before\n<!-- a:begin -->\nold\n<!-- a:end -->\nafter\n")
    monkeypatch.setattr(report, "PAGES", (other, page))
    report.rewrite_section("a", [["", "File"], ["produce, MB/s", r"\1"]], {"machine": "2 cores"}, "python -m bench")
    assert page.read_text() == (
        "before\n<!-- a:begin -->\n`python -m bench`; machine: 2 cores\n\n"
        "|  | File |\n|---|---:|\n| produce, MB/s | \\1 |\n<!-- a:end -->\nafter\n"
    )
    assert "kept" in other.read_text()


def test_a_section_without_its_end_is_left_alone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = tmp_path / "performance.md"
    page.write_text("<!-- a:begin -->\nwhat people wrote\n")
    monkeypatch.setattr(report, "PAGES", (page,))
    for section in ("a", "b"):
        with pytest.raises(ValueError, match="No page has a section"):
            report.rewrite_section(section, [[""]], {}, "")
    assert "what people wrote" in page.read_text()


def test_a_page_has_both_percentiles_in_one_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = tmp_path / "performance.md"
    page.write_text("<!-- a:begin --><!-- a:end -->")
    monkeypatch.setattr(report, "PAGES", (page,))
    rows = [["one: p50, ms", "1", ""], ["one: p99, ms", "2", ""], ["two: p99, ms", "3", "4"]]
    report.rewrite_section("a", [["", "File", "Kafka"], *rows], {}, "")
    assert "| one: p50 / p99, ms | 1 / 2 |  |\n| two: p99, ms | 3 | 4 |\n" in page.read_text()


def test_a_page_has_the_details_of_a_figure_in_its_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = tmp_path / "performance.md"
    page.write_text("<!-- a:begin --><!-- a:end -->")
    monkeypatch.setattr(report, "PAGES", (page,))
    rows = [["memory, MB", "9"], ["memory: leader, MB", "6"], ["memory: CPU, s", "2"], ["memory of all, MB", "8"]]
    report.rewrite_section("a", [["", "File"], *rows], {"system": "Linux"}, "")
    assert page.read_text().endswith(
        "| memory, MB (leader; CPU, s) | 9 (6; 2) |\n| memory of all, MB | 8 |\n<!-- a:end -->"
    )


def test_each_table_that_a_benchmark_writes_has_one_place() -> None:
    """Otherwise a run of an hour would end without its table."""
    benchmarks = "".join(path.read_text(encoding="utf-8") for path in Path(report.__file__).parent.rglob("*.py"))
    written = {
        *("bench", "bench-kafka", "bench-kafka-rf3"),
        *re.findall(r'finish\("([^"]+)"', benchmarks),
        *(name.replace("_", "-") for name in re.findall(r"frame\.run\((\w+)\)", benchmarks)),
    }
    written = written - {"tables"} | {f"tables-{part}" for part in TABLE_PARTS}
    assert len(written) > 10
    pages = "".join(page.read_text(encoding="utf-8") for page in report.PAGES)
    for section in written:
        files = (report.RESULTS / f"{section}.csv").exists()
        assert pages.count(f"<!-- {section}:begin -->") + files == pages.count(f"<!-- {section}:end -->") + files == 1


def test_percentiles_are_of_all_latencies() -> None:
    found = percentiles([n / 1000 for n in range(1, 1001)])
    assert found == pytest.approx({"p50_ms": 500, "p99_ms": 990, "p999_ms": 999, "max_ms": 1000})


def test_measurements_have_names_of_their_own() -> None:
    names = [measure.name for measure in MEASURES]
    assert len(set(names)) == len(names)
