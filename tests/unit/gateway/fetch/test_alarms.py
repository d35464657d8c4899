import asyncio

from raylog.gateway.fetch.alarms import Alarms


async def test_close_deadlines_share_a_timer_until_the_last_wait_ends():
    alarms, first, second = Alarms(), asyncio.Future(), asyncio.Future()
    alarm = alarms.add(first, 60.001, 0.0)
    assert alarms.add(second, 60.009, 0.0) is alarm and alarm.at_ms == 60_010
    alarms.remove(first, alarm)
    assert not alarm.timer.cancelled()
    alarms.remove(second, alarm)
    assert alarm.timer.cancelled()


async def test_an_alarm_that_has_rung_leaves_its_successor_alone():
    alarms, cancelled, first, second = Alarms(), asyncio.Future(), asyncio.Future(), asyncio.Future()
    rung = alarms.add(cancelled, 0.0005, 0.0)
    alarms.add(first, 0.0005, 0.0)
    cancelled.cancel()
    assert await first is False
    alarms.add(second, 0.0005, 0.0)
    for waiter in (cancelled, first):
        alarms.remove(waiter, rung)
    assert await second is False
