"""Opens an object store from its URL.

- ``file:///folder`` or a plain path: a local folder.
- ``s3://bucket/prefix``: S3, with the options ``endpoint``, ``region``, ``path_style`` and ``sign_bodies``.
- ``gs://bucket/prefix``: Google Cloud Storage, with the option ``endpoint``.
- ``az://container/prefix``: Azure Blob Storage, with the options ``account`` and ``endpoint``.
- ``memory://``: in memory, lost when the process exits.

Further options:

- ``latency=s3-standard|s3-express`` adds modelled latency, for benchmarks.
- ``hedge=true|false`` sets whether slow conditional PUTs are sent twice. It is on by default for S3, for Azure and
  under a latency model. It is off for Google, which allows one write per second to the same object.
- ``direct=true|false`` sets whether a folder's large objects bypass the page cache
  (docs/internals/wals.md).
- ``brake=FILE`` adds an adjustable delay to a folder, for experiments (``latency_model.Brake``).

From the outside in, the backend is wrapped in BranchStore (reads inherited objects), RetryingStore (concurrency limit,
timeouts, retries and hedging), MeteredStore (counts every attempt) and SlowStore (innermost, so that modelled latency
looks like the store's own).
"""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, unquote, urlsplit

from raylog.model.errors import InvalidError
from raylog.model.limits import Limits
from raylog.model.limits.storage import StoreLimits
from raylog.model.runtime.clock import Clock, Random
from raylog.model.runtime.extras import require_extra
from raylog.model.text.paths import expand_home
from raylog.model.text.urls import redact
from raylog.storage.stores.branch_store import BranchStore
from raylog.storage.stores.bucket_settings import BucketSettings
from raylog.storage.stores.clouds.azure_account import find_account
from raylog.storage.stores.clouds.cloud_bucket import google_emulator
from raylog.storage.stores.latency_model import LATENCY_MODELS, NO_LATENCY, Brake, SlowStore
from raylog.storage.stores.local_store import LocalStore
from raylog.storage.stores.memory_store import MemoryStore
from raylog.storage.stores.metered_store import MeteredStore, StoreMetrics
from raylog.storage.stores.object_store import ObjectStore
from raylog.storage.stores.race import HedgeDelay
from raylog.storage.stores.retrying_store import RetryingStore

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from raylog.storage.stores.clouds.azure_bucket import AzureBucket
    from raylog.storage.stores.clouds.google_bucket import GoogleBucket
    from raylog.storage.stores.s3.s3_store import S3Store

_COMMON_OPTIONS = frozenset(("latency", "hedge"))
_OPTIONS = {
    "file": _COMMON_OPTIONS | {"brake", "direct"},
    "memory": _COMMON_OPTIONS,
    "s3": _COMMON_OPTIONS | {"endpoint", "region", "path_style", "sign_bodies"},
    "gs": _COMMON_OPTIONS | {"endpoint"},
    "az": _COMMON_OPTIONS | {"account", "endpoint"},
}
_FORMS = "a folder's path, file:///folder, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix"
_LOGINS = {
    "gs": "run 'gcloud auth application-default login', or set GOOGLE_APPLICATION_CREDENTIALS",
    "az": "run 'az login', or set AZURE_STORAGE_CONNECTION_STRING",
}
_AWS_LOGIN = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
_HEDGED = frozenset(("s3", "az"))


async def open_store(
    url: str,
    *,
    clock: Clock,
    rng: Random,
    limits: Limits | None = None,
    registry: CollectorRegistry | None = None,
    is_proven: bool = False,
    may_be_backup: bool = False,
) -> BranchStore:
    """Open the store at ``url``, with access to its parents if it is a branch. Metrics are recorded only if
    ``registry`` is given. Raises InvalidError for a bad URL.

    Set ``is_proven`` if the cluster has used this bucket before. An access error on the first request is then retried,
    instead of being reported as a configuration error. With ``may_be_backup``, an unfinished update by ``raylog store
    copy`` is hidden.
    """
    metrics = None if registry is None else StoreMetrics(registry)

    async def open_one(url: str, *, may_be_backup: bool = False) -> BranchStore:
        own = await _open(url, clock, rng, (limits or Limits()).store, metrics, is_proven=is_proven)
        return BranchStore(own, open_parent, may_be_backup=may_be_backup)

    async def open_parent(url: str) -> ObjectStore:
        if (folder := local_folder(url)) is not None and not folder.is_dir():
            raise InvalidError(f"There is no folder {folder}.")
        return await open_one(url)

    return await open_one(url, may_be_backup=may_be_backup)


async def _open(
    url: str, clock: Clock, rng: Random, store_limits: StoreLimits, metrics: StoreMetrics | None, *, is_proven: bool
) -> RetryingStore:
    scheme, place, options = _parse(url)
    if scheme == "file" and "latency" not in options:
        # Allow as many requests as there are threads. Otherwise urgent ones would wait for a thread behind others.
        store_limits = replace(store_limits, requests_max=min(store_limits.requests_max, store_limits.local_threads))
    store = await _open_backend(scheme, place, options, clock, store_limits)
    latency = options.get("latency")
    if latency is not None and latency not in LATENCY_MODELS:
        raise InvalidError(f"There is no latency model '{latency}' ({url}): use {' or '.join(LATENCY_MODELS)}.")
    brake = Brake(Path(options["brake"]), clock) if "brake" in options else None
    if latency is not None or brake is not None:
        model = NO_LATENCY if latency is None else LATENCY_MODELS[latency]
        store = SlowStore(store, clock=clock, rng=rng, latency=model, brake=brake)
    if metrics is not None:
        store = MeteredStore(store, clock=clock, metrics=metrics)
    is_hedged = _boolean(url, options, "hedge")
    if is_hedged is None:
        is_hedged = scheme in _HEDGED or latency is not None
    hedge_delay = HedgeDelay(min_s=store_limits.hedge_s_min, max_s=store_limits.hedge_s_max) if is_hedged else None
    return RetryingStore(store, clock=clock, rng=rng, limits=store_limits, hedge_delay=hedge_delay, is_proven=is_proven)


@asynccontextmanager
async def opened(url: str, option: str, clock: Clock, rng: Random) -> AsyncIterator[BranchStore]:
    """Open an existing bucket. ``option`` is the command-line option to mention in errors. Raises InvalidError if the
    URL is invalid or names a folder that does not exist."""
    folder = local_folder(url)
    if folder is not None and not folder.is_dir():
        raise InvalidError(f"There is no folder {folder}: {option} must be an existing bucket.")
    async with await open_store(url, clock=clock, rng=rng, may_be_backup=True) as bucket:
        yield bucket


def local_folder(url: str) -> Path | None:
    """Return the folder of a bucket on this machine, or None for any other bucket. Raises InvalidError for a bad
    URL."""
    scheme, place, _ = _parse(url)
    return Path(place) if scheme == "file" else None


def is_same_place(url: str, other: str) -> bool:
    """Return whether two store URLs name the same bucket and prefix, or the same folder. Raises InvalidError for a bad
    URL.

    The ``endpoint`` and ``account`` options are compared only if both URLs have them, because an omitted option may
    come from the environment.
    """
    (scheme, place, options), (other_scheme, other_place, other_options) = _parse(url), _parse(other)
    if scheme != other_scheme:
        return False
    if scheme == "file":
        return Path(place).resolve() == Path(other_place).resolve()
    servers = {"endpoint", "account"}.intersection(options, other_options)
    return place.rstrip("/") == other_place.rstrip("/") and all(
        options[name].rstrip("/") == other_options[name].rstrip("/") for name in servers
    )


def folder_at_disk_speed(url: str) -> Path | None:
    """Return the bucket's folder if it is local and its URL has no ``latency`` option, which simulates S3's delays.
    Otherwise return None."""
    return None if "latency" in _parse(url)[2] else local_folder(url)


def has_free_puts(url: str) -> bool:
    """Return whether the bucket is a folder or in memory, and does not model a cloud with the ``latency`` option."""
    scheme, _, options = _parse(url)
    return scheme in ("file", "memory") and "latency" not in options


async def _open_backend(
    scheme: str, place: str, options: Mapping[str, str], clock: Clock, limits: StoreLimits
) -> ObjectStore:
    if scheme == "memory":
        return MemoryStore(clock)
    if scheme == "file":
        is_direct = _boolean(f"file://{place}", options, "direct") or False
        return await LocalStore.open(Path(place), threads=limits.local_threads, is_direct=is_direct)
    if scheme == "s3":
        return await _open_s3(place, options, limits)
    require_extra("gcp" if scheme == "gs" else "azure", f"A bucket with {scheme}://")
    from raylog.storage.stores.clouds.cloud_store import CloudStore

    return CloudStore.open(_google_bucket(place, options) if scheme == "gs" else _azure_bucket(place, options))


async def bucket_settings(url: str, deleted_key: str | None = None) -> BucketSettings | None:
    """Read the bucket's lifecycle and deletion settings, or return None for a local folder. Azure reveals them only
    through an object that was just deleted, which ``deleted_key`` names."""
    scheme, place, options = _parse(url)
    if scheme == "gs":
        from raylog.storage.stores.clouds.google_settings import read_settings

        return await read_settings(_google_bucket(place, options))
    if scheme == "az":
        from raylog.storage.stores.clouds import azure_settings

        return await azure_settings.read_settings(_azure_bucket(place, options), deleted_key)
    if scheme != "s3":
        return None
    store = await _open_s3(place, options, StoreLimits())
    try:
        return await store.settings()
    finally:
        await store.close()


async def _open_s3(place: str, options: Mapping[str, str], limits: StoreLimits) -> S3Store:
    from raylog.storage.stores.s3.s3_location import S3Location
    from raylog.storage.stores.s3.s3_store import S3Store

    bucket, _, prefix = place.partition("/")
    location = S3Location(
        bucket=bucket,
        prefix=prefix.strip("/"),
        endpoint=options.get("endpoint"),
        region=options.get("region"),
        path_style=_boolean(f"s3://{place}", options, "path_style"),
        sign_bodies=_boolean(f"s3://{place}", options, "sign_bodies"),
    )
    return await S3Store.open(location, limits)


def _google_bucket(place: str, options: Mapping[str, str]) -> GoogleBucket:
    from raylog.storage.stores.clouds.google_bucket import GoogleBucket

    name, _, prefix = place.partition("/")
    endpoint = options.get("endpoint") or google_emulator(os.environ)
    return GoogleBucket(name=name, prefix=prefix.strip("/"), endpoint=endpoint)


def _azure_bucket(place: str, options: Mapping[str, str]) -> AzureBucket:
    from raylog.storage.stores.clouds.azure_bucket import AzureBucket

    name, _, prefix = place.partition("/")
    account = find_account(f"az://{place}", options.get("account"), options.get("endpoint"), os.environ)
    return AzureBucket(name=name, prefix=prefix.strip("/"), endpoint=account.endpoint, account=account)


def _parse(url: str) -> tuple[str, str, dict[str, str]]:
    """Split the URL into its scheme, its location (a folder, or a bucket and prefix) and its options."""
    url = expand_home(url)
    if "://" not in url:
        if not url:
            raise InvalidError(f"The store's URL is empty: write {_FORMS}.")
        path, _, query = url.partition("?")
        return "file", path, _options("file", url, query)
    _refuse_credentials(url)
    parts = urlsplit(url)
    if parts.scheme not in _OPTIONS:
        raise InvalidError(f"Unknown store type '{parts.scheme}' ({parts.scheme}://…): write {_FORMS}.")
    if parts.fragment:
        raise InvalidError(f"The store's URL {url} has a fragment: write '#' as %23.")
    options = _options(parts.scheme, url, parts.query)
    if parts.scheme == "file":
        if parts.netloc not in ("", "localhost") or not parts.path.startswith("/"):
            raise InvalidError(f"The store's URL {url} names a host: write three slashes, file:///folder.")
        return "file", unquote(parts.path), options
    if parts.scheme != "memory" and not parts.netloc:
        raise InvalidError(f"The store's URL {url} names no bucket: write {parts.scheme}://bucket/prefix.")
    return parts.scheme, f"{parts.netloc}{unquote(parts.path)}", options


def _refuse_credentials(url: str) -> None:
    """Raise InvalidError if a store's URL or its endpoint contains credentials, because the URL is displayed in many
    places and recorded in the bucket."""
    scheme = url.partition("://")[0].lower()
    endpoint = dict(parse_qsl(url.partition("?")[2])).get("endpoint", "")
    if scheme in _OPTIONS and (redact(url) != url or redact(endpoint, is_url=True) != endpoint):
        login = _LOGINS.get(scheme, _AWS_LOGIN)
        raise InvalidError(f"Credentials do not belong in the store's URL ({scheme}://…): {login}.")


def _options(scheme: str, url: str, query: str) -> dict[str, str]:
    try:
        options = dict(parse_qsl(query, strict_parsing=True, keep_blank_values=True)) if query else {}
    except ValueError as error:
        raise InvalidError(f"The store's URL {url} has a query that is not name=value&name=value.") from error
    unknown = sorted(options.keys() - _OPTIONS[scheme])
    if unknown:
        raise InvalidError(
            f"The store's URL {url} has the unknown option '{unknown[0]}': {scheme} supports "
            f"{', '.join(sorted(_OPTIONS[scheme]))}."
        )
    return options


def _boolean(url: str, options: Mapping[str, str], name: str) -> bool | None:
    value = options.get(name)
    if value is None:
        return None
    if value not in ("true", "false"):
        raise InvalidError(f"The option '{name}' of the store's URL {url} must be true or false, not '{value}'.")
    return value == "true"
