"""Lists and aborts transactions on any Kafka cluster (KIP-664)."""

import time
from dataclasses import replace
from datetime import timedelta
from typing import Any

from raylog.client.cluster import Cluster, raise_first
from raylog.client.connection import ask, raise_refusal
from raylog.doctor.facts import TransactionTimeout
from raylog.model.errors import InvalidError, RetryError

_LIST, _DESCRIBE, _FIND_COORDINATOR, _INIT_PRODUCER_ID = 66, 65, 10, 22
_OPEN = ("Ongoing", "PrepareCommit", "PrepareAbort")
_TRANSACTION = 1
"""The FindCoordinator key type for transactional ids."""
_TRIES = 50


def known_transactions(
    cluster: Cluster, open_only: bool = False, matching: str = "", errors: list[RetryError] | None = None
) -> list[dict[str, Any]]:
    """Return the transactional ids and their states, with the age and partitions of each open transaction.

    An unavailable coordinator raises RetryError. With ``errors``, it is added there, and the others' ids are returned.
    """
    found: dict[str, Any] = {}
    described: dict[str, dict[str, Any]] = {}
    for broker in cluster.each_broker(cluster.metadata()):
        listed = _listed(broker, open_only, matching, errors)
        found |= listed
        described |= _described(broker, [name for name, state in listed.items() if state.transaction_state in _OPEN])
    return [
        {
            "transactional_id": name,
            "state": state.transaction_state,
            "producer_id": state.producer_id,
            **described.get(name, {"open_s": None, "partitions": []}),
        }
        for name, state in sorted(found.items())
    ]


def recent_timeouts(cluster: Cluster, within_s: int) -> list[TransactionTimeout]:
    """Return each transactional id's last timeout, if it is this recent."""
    found: dict[str, Any] = {}
    for broker in cluster.each_broker(cluster.metadata()):
        found |= _states(ask(broker, _LIST, 1, timed_out_within_ms=1000 * within_s))
    return [
        TransactionTimeout(
            transactional_id=name, timeout_ms=state.exceeded_timeout_ms, ago_s=state.timed_out_ago_ms / 1000
        )
        for name, state in sorted(found.items())
        if state.exceeded_timeout_ms
    ]


def abort_transaction(cluster: Cluster, transactional_id: str) -> None:
    """Abort a transaction by fencing its producer, and wait for the abort.

    Raises InvalidError if the id is unknown or the coordinator rejects the request. Raises RetryError if the
    coordinator is unavailable or the abort does not finish in time.
    """
    errors: list[RetryError] = []
    if not any(transactional_id in _listed(each, errors=errors) for each in cluster.each_broker(cluster.metadata())):
        raise_first(errors)
        raise InvalidError(f"There is no transactional id '{transactional_id}': see 'raylog transactions list'.")
    (found,) = ask(
        cluster, _FIND_COORDINATOR, 4, key_type=_TRANSACTION, coordinator_keys=(transactional_id,)
    ).coordinators
    raise_refusal(found, RetryError, "The coordinator of the transactional id is not available")
    coordinator = replace(cluster, bootstrap=f"{found.host}:{found.port}")
    for _ in range(_TRIES):
        # InitProducerId takes over the id, which aborts its open transaction.
        response = ask(
            coordinator,
            _INIT_PRODUCER_ID,
            4,
            transactional_id=transactional_id,
            transaction_timeout=timedelta(minutes=1),
        )
        if not response.error_code:
            return
        if response.error_code.name != "concurrent_transactions":
            raise InvalidError(f"The transaction was not aborted: {response.error_code.name}")
        time.sleep(0.1)
    raise RetryError("The transaction is still being aborted. 'raylog transactions list' shows when it is done.")


def _listed(
    broker: Cluster, open_only: bool = False, matching: str = "", errors: list[RetryError] | None = None
) -> dict[str, Any]:
    """Return the transactions that one broker coordinates, by transactional id."""
    version, pattern = (2, {"transactional_id_pattern": matching}) if matching else (0, {})
    states = _OPEN if open_only else ()
    response = ask(broker, _LIST, version, state_filters=states, producer_id_filters=(), **pattern)
    if response.error_code.name == "invalid_regular_expression":
        raise InvalidError(f"'{matching}' is not a valid regular expression (RE2).")
    return _states(response, errors)


def _states(response: Any, errors: list[RetryError] | None = None) -> dict[str, Any]:
    if response.error_code:
        error = RetryError(f"Some transactions cannot be listed: {response.error_code.name}. Try again in a moment.")
        if errors is None:
            raise error
        errors.append(error)
    return {state.transactional_id: state for state in response.transaction_states}


def _described(coordinator: Cluster, names: list[str]) -> dict[str, dict[str, Any]]:
    """Return how long each of a coordinator's transactions has been open, and on which partitions. Transactions that
    have ended or expired are omitted. Raises RetryError if the coordinator reports another error."""
    if not names:
        return {}
    response = ask(coordinator, _DESCRIBE, 0, transactional_ids=tuple(names))
    for state in response.transaction_states:
        if state.error_code and state.error_code.name != "transactional_id_not_found":
            raise RetryError(
                f"The transaction of '{state.transactional_id}' cannot be described: {state.error_code.name}. "
                "Try again in a moment."
            )
    return {
        state.transactional_id: {
            "open_s": round(time.time() - state.transaction_start_time.timestamp(), 1),
            "partitions": [f"{topic.topic}-{number}" for topic in state.topics for number in topic.partitions],
        }
        for state in response.transaction_states
        if not state.error_code and state.transaction_state in _OPEN
    }
