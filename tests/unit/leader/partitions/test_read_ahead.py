"""Consumers that are ahead of a copy."""

from raylog.leader.partitions.hosted import ReadAhead


def test_consumers_wait_while_the_source_may_have_the_offset():
    ahead, answered_s = ReadAhead(), [0.0]
    assert ahead.may_wait(7, 0.0), "nothing is known of the source yet"
    ahead.update_source_end(10, lambda: answered_s[-1])
    assert ahead.may_wait(10, 100.0)
    assert ahead.may_wait(12, 100.0)
    answered_s.append(104.0)
    assert ahead.may_wait(12, 104.0), "the source may have got there since it was heard"
    assert ahead.may_wait(12, 200.0), "a source that is away is no reason to begin anew"
    answered_s.append(106.0)
    assert not ahead.may_wait(12, 106.0), "the source has been there for seconds, and does not have it"
    ahead.update_source_end(12, lambda: answered_s[-1])
    assert ahead.may_wait(12, 106.0)
