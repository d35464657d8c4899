"""The few error classes, split by what the caller does about them.

The Kafka error code for a client is chosen once, where the answer is made. A message is one readable sentence.
"""

from collections.abc import Iterator
from contextlib import contextmanager


class RaylogError(Exception):
    """Base of all errors that Raylog raises on purpose."""


class RetryError(RaylogError):
    """The call is impossible now. It may succeed later, as after throttling, a time-out, or while a store is away."""


class StaleRouteError(RaylogError):
    """The callee does not lead the partition, or no longer does. Refresh the route, and then ask again."""


class UnansweredError(StaleRouteError):
    """The callee went away with the request. Refresh the route as well, but nobody knows whether the request took effect."""


class FencedError(RaylogError):
    """Another writer has taken the log over. The holder acknowledges nothing more and exits."""


class RefusedDeploymentError(RaylogError):
    """The deployment must not use the bucket: another cluster keeps it, or the settings do not do. The whole deployment ends."""


BucketTakenError = RefusedDeploymentError
"""Ray needs this name to restart a controller that an earlier version has started."""


class InvalidError(RaylogError):
    """The caller's input is wrong. Asking again changes nothing."""


class RefusedError(InvalidError):
    """The store refuses the request until somebody mends credentials, permissions or a clock. Only stores raise it:
    RetryingStore turns it into an InvalidError or a RetryError.
    """


class CorruptError(RaylogError):
    """Stored or received bytes do not match their checksum, magic or version."""


class NewerFormatError(CorruptError):
    """The bytes are whole, but a newer Raylog has written them. This one refuses them and never guesses, and the message says
    so."""


class NotFoundError(RaylogError):
    """No object has this key."""


class AlreadyExistsError(RaylogError):
    """A put-if-absent found the key taken."""


@contextmanager
def reading(what: str) -> Iterator[None]:
    """Add ``what`` was read, such as an object of the bucket, to any CorruptError from this block. Decoders do not know it."""
    try:
        yield
    except CorruptError as error:
        raise type(error)(f"{what} cannot be read: {error}") from error
