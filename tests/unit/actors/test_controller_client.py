"""Calls to the controller when a response is lost or the controller runs an older version."""

from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from raylog.actors import controller_client
from raylog.actors.calls import Outcome, no_method
from raylog.actors.controller_client import RayControllerClient
from raylog.model.errors import RaylogError, RetryError
from raylog.model.runtime.clock import SystemClock


class Controller:
    """A fake actor handle that tracks the pending responses."""

    def __init__(self) -> None:
        self.answers: list[Future[Outcome]] = []
        self.call = SimpleNamespace(remote=self._remote)

    def _remote(self, *_: object) -> SimpleNamespace:
        self.answers.append(Future())
        return SimpleNamespace(future=lambda: self.answers[-1])


@pytest.mark.parametrize("call", ["watch_routes", "wake_leader"])
async def test_a_call_times_out_if_its_response_is_lost(monkeypatch, call) -> None:
    monkeypatch.setattr(controller_client, "_RESPONSE_S_MAX", 0.01)
    monkeypatch.setattr(controller_client, "_POLL_S_MAX", 0.01)
    client = RayControllerClient(SystemClock(), patience_s=0.0)
    client._handle = controller = Controller()
    with pytest.raises(RetryError, match="is not responding"):
        await getattr(client, call)(1)
    (lost,) = controller.answers
    lost.set_result(Outcome(value=1))  # the response arrives late


async def test_an_empty_optional_argument_is_omitted_for_older_controllers(monkeypatch) -> None:
    sent = []

    async def answer(_: object, *call: object) -> None:
        sent.append(call[:3])

    monkeypatch.setattr(RayControllerClient, "_call_once", answer)
    client = RayControllerClient(SystemClock())
    await client.create_partitions({"a": 2}, assignments={}, validate_only=False, timeout_ms=0)
    assert sent == [("create_partitions", ({"a": 2},), {"validate_only": False, "timeout_ms": 0})]
    with pytest.raises(AttributeError, match="no call 'close'"):
        client.close  # noqa: B018


async def test_the_report_of_traffic_between_zones_does_not_wait_for_an_older_controller() -> None:
    """``raylog doctor`` asks for it during an upgrade."""
    calls = []

    def refuse(method: str, *_: object) -> SimpleNamespace:
        calls.append(method)
        answer: Future[Outcome] = Future()
        answer.set_result(Outcome.of_error(RaylogError(no_method(method))))
        return SimpleNamespace(future=lambda: answer)

    client = RayControllerClient(SystemClock(), patience_s=1.0)
    client._handle = SimpleNamespace(call=SimpleNamespace(remote=refuse))
    with pytest.raises(RetryError, match="upgrade its node"):
        await client.crossings()
    assert calls == ["crossings"]
