"""Creates librdkafka clients for a cluster, silences their logs, and translates their errors into messages with a
remedy.

Transient errors, such as those during a partition move, are retried, as in Kafka's own tools. confluent_kafka is
imported inside functions, so that ``raylog --help`` stays fast.
"""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cache, cached_property
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast

from raylog.client.connection import CLIENT_ID, ClosedError, Servers, check_connection
from raylog.client.properties import properties_of, without_values
from raylog.client.tokens import librdkafka_obtains_tokens, token_and_expiry
from raylog.model.audit import AUDIT_TOPIC
from raylog.model.config import HostPort
from raylog.model.errors import InvalidError, RaylogError, RetryError
from raylog.model.ids import BALANCER_BROKER_ID
from raylog.model.schemas_topic import SCHEMAS_TOPIC
from raylog.protocol.client.properties import MECHANISM, MECHANISMS, OAUTHBEARER, TOKEN_URL, NeedsLibrdkafkaError

if TYPE_CHECKING:
    from confluent_kafka import Consumer, KafkaError, Producer
    from confluent_kafka.admin import AdminClient, ClusterMetadata, DescribeClusterResult


_REMEDIES: Mapping[str, str] = {
    "TOPIC_ALREADY_EXISTS": "Choose another name, or add --if-not-exists.",
    "UNKNOWN_TOPIC_OR_PART": "'raylog topics list' shows the topics.",
    "NON_EMPTY_GROUP": "Stop its consumers first.",
    "GROUP_ID_NOT_FOUND": "'raylog groups list' shows the groups.",
    "UNKNOWN_MEMBER_ID": "The group has running consumers: stop them first.",
    "INVALID_CONFIG": "'raylog topics configs TOPIC --all' lists the available settings.",
    "TOPIC_AUTHORIZATION_FAILED": "An administrator can grant access with 'raylog acls allow'.",
    "GROUP_AUTHORIZATION_FAILED": "An administrator can grant access with 'raylog acls allow'.",
    "TRANSACTIONAL_ID_AUTHORIZATION_FAILED": "An administrator can grant access with 'raylog acls allow'.",
    "CLUSTER_AUTHORIZATION_FAILED": "This requires administrator permissions.",
    "MSG_SIZE_TOO_LARGE": "Raise the topic's max.message.bytes and pass --property message.max.bytes=….",
    "INVALID_TIMESTAMP": "Use Unix milliseconds, within the topic's message.timestamp.{before,after}.max.ms.",
}
_AUDIT_IS_PROTECTED: Final = (
    "The audit log is protected: clients cannot write to this topic, delete it or add partitions."
)
_PROTECTIONS: Final = {
    (f"Topic '{AUDIT_TOPIC}'", "TOPIC_EXCEPTION"): _AUDIT_IS_PROTECTED,
    (f"Topic '{AUDIT_TOPIC}'", "INVALID_REQUEST"): _AUDIT_IS_PROTECTED,
    (f"Topic '{SCHEMAS_TOPIC}'", "TOPIC_AUTHORIZATION_FAILED"): (
        "The schema registry protects this topic: while the cluster runs with --registry, no client can change or "
        "delete it. Other access depends on the ACLs."
    ),
}
"""Explanations that replace the remedy, by resource and Kafka error name. The responses carry only the code."""
_OWN_SETTINGS: Final = frozenset(
    {"group.id", "transactional.id", "isolation.level", "enable.auto.commit", "enable.partition.eof"}
)
"""The settings that decide which records a client reads and commits. The user's properties do not override them."""
_PAUSE_S: Final = 0.2
_RESOURCES_PER_REQUEST: Final = 1000
"""librdkafka searches a request for each of its results, so its CPU time is quadratic in the request's size."""


class PassingError(RetryError):
    """A transient error: the request had no effect, and a retry is likely to succeed soon."""


def retry_transient[K, T](
    ask: Callable[[list[K]], Mapping[K, T | RaylogError]], about: Iterable[K], timeout_s: float
) -> dict[K, T | RaylogError]:
    """Run a request for several keys, such as topics or groups, and return each key's result or error.

    ``about`` holds the keys. ``ask`` takes a list of keys, and returns a result or error for each. It is called again
    for keys with a transient error (PassingError), until ``timeout_s`` has passed.
    """
    give_up_s = time.monotonic() + timeout_s
    left = list(about)
    found: dict[K, T | RaylogError] = {}
    while left:
        found |= ask(left)
        left = [each for each in left if isinstance(found.get(each), PassingError)]
        if time.monotonic() + _PAUSE_S > give_up_s:
            break
        if left:
            time.sleep(_PAUSE_S)
    return found


def or_raise[T](found: T | RaylogError) -> T:
    if isinstance(found, RaylogError):
        raise found
    return found


def raise_first(found: Iterable[object]) -> None:
    for each in found:
        or_raise(each)


@dataclass(frozen=True, kw_only=True)
class Cluster(Servers):
    """The connection settings for a Kafka cluster, with methods that create librdkafka clients, send admin requests and
    translate their errors into RaylogErrors."""

    remedies: Mapping[str, str] = field(default_factory=lambda: _REMEDIES)
    """Advice to append to error messages, by Kafka error name."""

    @classmethod
    def of(cls, bootstrap: str, timeout_s: float, properties: list[str] | None) -> Cluster:
        return cls(bootstrap=bootstrap, timeout_s=timeout_s, properties=properties_of(properties or (), "--property"))

    @property
    def attempt_s(self) -> float:
        """The timeout for one attempt at a request, normally a quarter of the command's timeout.

        librdkafka may keep waiting after a group coordinator has recovered, so there must be time left for a retry.
        """
        return max(1.0, self.timeout_s / 4)

    @cached_property
    def admin(self) -> AdminClient:
        """The admin client, which all threads share and which stays connected for this object's lifetime. It is not a
        dataclass field, so a copy (``replace``, ``pickle``) creates its own."""
        return cast("AdminClient", vars(self).setdefault("admin", self.new_admin()))  # another thread may be first

    def new_admin(self) -> AdminClient:
        """Create an admin client with its own connections. The caller must keep it until its requests have finished.

        Use one for each change of topics or partitions. A mutation quota can pause its connection for minutes
        afterwards, and any later request on it would time out.
        """
        from confluent_kafka.admin import AdminClient

        with self.errors():
            return AdminClient(cast("dict[str, Any]", self._settings({})))

    def producer(self, settings: Mapping[str, object]) -> Producer:
        from confluent_kafka import Producer

        with self.errors():
            return Producer(self._settings(settings))

    def consumer(self, settings: Mapping[str, object]) -> Consumer:
        from confluent_kafka import Consumer

        with self.errors():
            return Consumer(self._settings(settings))

    def metadata(self, topic: str | None = None, *, client: Any = None) -> ClusterMetadata:
        """Fetch the cluster's metadata with ``client``, or by default with the admin client. Raises InvalidError if
        ``topic`` is given and does not exist."""
        with self.errors():
            # Request all topics, because requesting one by name may auto-create it.
            metadata: ClusterMetadata = (self.admin if client is None else client).list_topics(timeout=self.timeout_s)
        if topic is not None and topic not in metadata.topics:
            raise no_topic(topic)
        return metadata

    def describe(self) -> DescribeClusterResult:
        """Return the cluster's id, its controller, and its brokers with their zones."""
        asked: Future[DescribeClusterResult] = self.admin.describe_cluster(request_timeout=self.timeout_s)
        described = self.result(asked)
        # A load-balanced listener has one broker. Its other ids are spares.
        described.nodes = [node for node in described.nodes if node.id == BALANCER_BROKER_ID] or described.nodes
        return described

    def each_broker(self, metadata: ClusterMetadata) -> list[Cluster]:
        """Return one ``Cluster`` per broker address, each of which sends its requests to that broker."""
        return [replace(self, bootstrap=address) for address in dict.fromkeys(addresses_of(metadata).values())]

    def result[T](self, future: Future[T], what: str = "") -> T:
        """Wait for an admin request's future, and return its result. A failure or timeout raises a RaylogError, whose
        message names the resource ``what``, such as ``Topic 'events'``."""
        with self.errors(what):
            return future.result(self.timeout_s + 5)

    def request_each[K, T](
        self,
        request: Callable[[list[K]], Mapping[K, Future[T]]],
        about: Iterable[K],
        what: Callable[[K], str],
        *,
        needs_leaders: bool = False,
    ) -> dict[K, T | RaylogError]:
        """Send an admin request for several resources, such as topics, and return each one's result or error. Transient
        errors are retried until the timeout.

        ``about`` holds the resources. ``request`` sends the request for a list of them, and returns a future for each.
        ``what`` names a resource for error messages. With ``needs_leaders``, the metadata is refreshed before a retry.

        Many resources are split over successive requests, each with the whole timeout. Once a resource has stayed
        unavailable, the remaining requests are sent together, so that their timeouts do not add up.
        """
        tried: set[K] = set()

        def ask(left: list[K]) -> dict[K, T | RaylogError]:
            if needs_leaders and left[0] in tried:
                self.metadata()  # otherwise librdkafka keeps using stale leaders and epochs
            tried.update(left)
            futures: dict[K, Future[T]] = {}
            with self.errors():
                for start in range(0, len(left), _RESOURCES_PER_REQUEST):
                    futures |= request(left[start : start + _RESOURCES_PER_REQUEST])
            return self._results(futures, what)

        found: dict[K, T | RaylogError] = {}
        remaining = iter(about)
        size: int | None = _RESOURCES_PER_REQUEST
        while results := retry_transient(ask, islice(remaining, size), self.timeout_s):
            found |= results
            if any(isinstance(result, RetryError) for result in results.values()):
                size = None
        return found

    def _results[K, T](self, futures: Mapping[K, Future[T]], what: Callable[[K], str]) -> dict[K, T | RaylogError]:
        """Wait for each resource's result or error. Missing responses share one diagnosis, which needs a connection."""
        from confluent_kafka import KafkaException

        diagnose = cache(self._diagnose_no_response)
        found: dict[K, T | RaylogError] = {}
        for each, future in futures.items():
            failure = future.exception() if future.done() else None
            if isinstance(failure, KafkaException) and _is_missing_response(failure.args[0]):
                found[each] = diagnose()
                continue
            try:
                found[each] = self.result(future, what(each))
            except RaylogError as error:
                found[each] = error
        return found

    def request_one[T](self, request: Callable[[], Future[T]], what: str = "") -> T:
        """Send a single admin request, retrying transient errors, and return its result or raise its error."""
        return or_raise(self.request_each(lambda _: {what: request()}, [what], lambda _: what)[what])

    @contextmanager
    def errors(self, what: str = "") -> Iterator[None]:
        from confluent_kafka import KafkaException

        try:
            yield
        except KafkaException as error:
            raise self.translate_error(error.args[0], what) from error
        except TimeoutError as error:
            raise self._diagnose_no_response() from error
        except (ValueError, TypeError) as error:
            raise InvalidError(f"{what or 'The request'} is not valid: {_sentence_end(str(error))}") from error

    def translate_error(self, error: KafkaError, what: str = "") -> RaylogError:
        """Convert a librdkafka error into a RetryError if a retry may succeed, and otherwise into an InvalidError.

        ``what`` names the affected resource in the message, such as ``Topic 'events'``. After a timeout or connection
        failure, this connects to the cluster to find the cause.
        """
        from confluent_kafka import KafkaError

        if _is_missing_response(error):
            return self._diagnose_no_response()
        if error.code() == KafkaError._INVALID_ARG:
            return InvalidError(
                f"Invalid client property: {_sentence_end(without_values(error.str(), self.properties))}"
            )
        remedy = _PROTECTIONS.get((what, error.name())) or self.remedies.get(error.name(), "")
        said = _sentence_end(error.str())
        subject = "" if not what or what.lower() in said.lower() else f"{what}: "
        text = f"{subject}{said}{f' {remedy}' if remedy else ''}"
        if is_transient_error(error):
            return PassingError(text)
        is_passing = error.retriable() or (not remedy and _is_retriable(error))
        return RetryError(text) if is_passing else InvalidError(text)

    def _diagnose_no_response(self) -> RaylogError:
        """Find out why a librdkafka request got no response, and return the error to raise.

        librdkafka reports an unavailable broker and failed authentication in the same way, so this opens a direct
        connection to tell them apart.
        """
        try:
            check_connection(self)
        except NeedsLibrdkafkaError:
            return RetryError(
                f"The Kafka broker at {self.bootstrap} is reachable, but the request did not complete within "
                f"{self.timeout_s:g} s. Check the credentials, and the cluster's logs."
            )
        except (InvalidError, ClosedError) as error:
            return error
        except RetryError:
            return self.unavailable_error()
        return PassingError(
            f"The Kafka broker at {self.bootstrap} is reachable, but the request did not complete within "
            f"{self.timeout_s:g} s: partitions may have no leader, or a disk may be full. Run 'raylog doctor' and "
            "check the cluster's logs."
        )

    def _settings(self, settings: Mapping[str, object]) -> dict[str, object]:
        properties: dict[str, object] = {**self.properties}
        given = self.client  # a callback that captured self would create a reference cycle that keeps the client alive
        if given.mechanism in MECHANISMS:
            properties.pop("sasl.mechanism", None)
            properties[MECHANISM] = given.mechanism  # librdkafka accepts only upper case
        if given.mechanism == OAUTHBEARER and not librdkafka_obtains_tokens(given):
            token_and_expiry(given)  # fail early if the token is missing
            properties.pop(TOKEN_URL, None)
            properties["oauth_cb"] = lambda _: token_and_expiry(given)
        return {
            "bootstrap.servers": self.bootstrap,
            "client.id": CLIENT_ID,
            # The commands report errors themselves.
            "log_level": 0,
            "socket.timeout.ms": max(1000, int(self.timeout_s * 1000)),
            **settings,
            **properties,
            **{name: value for name, value in settings.items() if name in _OWN_SETTINGS},
        }


def is_transient_error(error: KafkaError) -> bool:
    """Return whether the request had no effect because a leader or coordinator is starting or moving."""
    from confluent_kafka import KafkaError

    return error.code() in (
        KafkaError.LEADER_NOT_AVAILABLE,
        KafkaError.NOT_LEADER_FOR_PARTITION,
        KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
        KafkaError.COORDINATOR_NOT_AVAILABLE,
        KafkaError.NOT_COORDINATOR,
        KafkaError.NOT_CONTROLLER,
        KafkaError.LISTENER_NOT_FOUND,
        KafkaError.FENCED_LEADER_EPOCH,
        KafkaError.UNKNOWN_LEADER_EPOCH,
        KafkaError._UNKNOWN_PARTITION,
        KafkaError._WAIT_COORD,
        KafkaError._NOENT,  # ListOffsets, when none of its partitions has a leader
    )


def _is_retriable(error: KafkaError) -> bool:
    """Return whether the Kafka protocol defines the error as retriable. librdkafka's ``retriable`` covers only
    transactions."""
    from kio.schema.errors import ErrorCode

    return any(code.value == error.code() and code.retriable for code in ErrorCode)


def addresses_of(metadata: ClusterMetadata) -> dict[int, str]:
    """Return the address of each broker, by broker id."""
    brokers: dict[int, Any] = metadata.brokers
    return {number: str(HostPort(host=broker.host, port=broker.port)) for number, broker in brokers.items()}


def no_topic(topic: str) -> InvalidError:
    """Return the error for a topic that the cluster does not list. It lists only those that the user may describe."""
    return InvalidError(
        f"There is no topic '{topic}', or you are not authorised to see it: create it with 'raylog topics create "
        f"{topic}', or see 'raylog topics list'."
    )


def check_partition(topic: str, number: int, numbers: Collection[int]) -> None:
    if number not in numbers:
        raise InvalidError(f"The topic '{topic}' has no partition {number}: it has 0 to {len(numbers) - 1}.")


def _sentence_end(text: str) -> str:
    text = " ".join(text.split())
    return text if text.endswith((".", "!", "?")) else f"{text}."


def pairs_of(texts: list[str] | None, option: str) -> dict[str, str]:
    """Parse ``NAME=VALUE`` strings into a dictionary."""
    pairs = {}
    for text in texts or ():
        name, separator, value = text.partition("=")
        if not separator or not name:
            raise InvalidError(f"'{text}' is not a value for {option}: write it as NAME=VALUE.")
        pairs[name] = value
    return pairs


def _is_missing_response(error: KafkaError) -> bool:
    from confluent_kafka import KafkaError

    return error.code() in (
        KafkaError._TRANSPORT,
        KafkaError._ALL_BROKERS_DOWN,
        KafkaError._TIMED_OUT,
        KafkaError._TIMED_OUT_QUEUE,
        KafkaError._MSG_TIMED_OUT,
        KafkaError._RESOLVE,
    )
