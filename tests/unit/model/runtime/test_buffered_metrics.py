"""What is published is what the library would have been told one by one."""

from prometheus_client import CollectorRegistry, Counter, Histogram

from raylog.model.runtime.buffered_metrics import BufferedCounter, BufferedHistogram

BUCKETS = (0.0005, 0.01, 0.5, 30.0)


def samples(registry: CollectorRegistry) -> dict[tuple[str, ...], float]:
    return {
        (sample.name, *sample.labels.values()): round(sample.value, 9)
        for family in registry.collect()
        for sample in family.samples
        if not sample.name.endswith("_created")
    }


def test_a_histogram_has_what_observing_each_value_would_give() -> None:
    registry, plain = CollectorRegistry(), CollectorRegistry()
    buffered = BufferedHistogram(BUCKETS, lambda: Histogram("h", "", buckets=BUCKETS, registry=registry))
    expected = Histogram("h", "", buckets=BUCKETS, registry=plain)
    for value in (0.0, 0.0005, 0.00051, 0.003, 0.01, 0.7, 29.9, 30.0, 31.0, 1000.0):
        buffered.observe(value)
        expected.observe(value)
        if value == 0.01:
            buffered.publish()
    buffered.publish()
    buffered.publish()
    assert samples(registry) == samples(plain)
    assert samples(registry)["h_count",] == 10


def test_a_counter_has_the_sum_of_what_was_added() -> None:
    registry = CollectorRegistry()
    counter = BufferedCounter(lambda: Counter("c", "", registry=registry))
    assert samples(registry) == {}
    counter.publish()
    assert samples(registry) == {("c_total",): 0}
    for amount in (3, 4):
        counter.add(amount)
        counter.publish()
    assert samples(registry) == {("c_total",): 7}
