"""Gauges whose series come and go, also where several processes share their metrics by files."""

from prometheus_client import CollectorRegistry, generate_latest

from raylog.model.runtime.buffered_metrics import ChangingGauges, GaugeFiles

TEXTS = {"lag_records": "Records.", "lag_seconds": "Seconds."}


def test_series_that_are_gone_are_not_shown(tmp_path, monkeypatch):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    own, node = CollectorRegistry(), CollectorRegistry()
    gauges = ChangingGauges(TEXTS, ("group", "topic"), own)
    node.register(GaugeFiles(tmp_path))
    assert b"{" not in generate_latest(node)
    gauges.replace({("a", "t"): (5, 1.5), ('b"', "t"): (0, float("nan"))})
    for registry in (own, node):
        shown = generate_latest(registry).decode()
        assert 'lag_records{group="a",topic="t"} 5.0' in shown
        assert 'lag_seconds{group="a",topic="t"} 1.5' in shown
        assert 'lag_seconds{group="b\\"",topic="t"} NaN' in shown
    gauges.replace({("a", "t"): (6, 2.5)})
    for registry in (own, node):
        shown = generate_latest(registry).decode()
        assert 'lag_records{group="a",topic="t"} 6.0' in shown
        assert 'group="b' not in shown


def test_of_two_processes_with_the_same_series_the_later_one_counts(tmp_path):
    import os

    texts = '[{"lag": "Lag."}, ["group"], [["a", %d]]]'
    for number, (pid, changed_s) in enumerate([(17, 2000), (4, 1000)]):
        path = tmp_path / f"gauge_live_{pid}.json"
        path.write_text(texts % number)
        os.utime(path, (changed_s, changed_s))
    (family,) = GaugeFiles(tmp_path).collect()
    assert [(sample.labels, sample.value) for sample in family.samples] == [({"group": "a"}, 0)]


def test_a_process_can_have_several_sets(tmp_path, monkeypatch):
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    ChangingGauges({"lag": "Lag."}, ("group",), CollectorRegistry()).replace({("a",): (5,)})
    ChangingGauges({"stops": "Stops."}, ("topic",), CollectorRegistry(), file_tag="stops").replace({("t",): (1,)})
    shown = [sample[:3] for family in GaugeFiles(tmp_path).collect() for sample in family.samples]
    assert shown == [("lag", {"group": "a"}, 5), ("stops", {"topic": "t"}, 1)]
