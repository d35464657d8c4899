"""Opens the Iceberg catalog that holds the cluster's tables.

In pyiceberg, the catalog is named ``raylog``. Its properties come from the cluster's configuration and from pyiceberg's
own sources on each node: ``.pyiceberg.yaml`` and environment variables such as
``PYICEBERG_CATALOG__RAYLOG__CREDENTIAL``. Secrets can therefore stay out of the cluster's configuration. With a local
bucket, the catalog defaults to a SQLite file.
"""

import os
import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl, urlsplit

from raylog.model.errors import InvalidError
from raylog.model.runtime.extras import require_extra
from raylog.storage.keys import TABLES_PREFIX
from raylog.storage.stores.clouds.azure_account import AzureAccount, find_account
from raylog.storage.stores.clouds.cloud_bucket import google_emulator
from raylog.storage.stores.store_url import local_folder

if TYPE_CHECKING:
    from pyiceberg.catalog import Catalog

NAME: Final = "raylog"
_NAMESPACE: Final = "namespace"
"""The only catalog property that Raylog defines. The others belong to pyiceberg."""
_CATALOG_SELECTORS: Final = frozenset({"type", "uri", "py-catalog-impl"})
"""The properties that select a catalog."""
_WAREHOUSE: Final = "warehouse"
"""The property that locates new tables: a directory URL, or the name of one of the catalog's warehouses."""
_ANY_REGION: Final = "us-east-1"
"""A placeholder for S3-compatible stores. Without it, the client would ask AWS for the bucket's region."""

_S3_TABLES: Final = re.compile(r"arn:[\w-]+:s3tables:|(\d+:)?s3tablescatalog/")
"""The start of a table bucket's name: for the REST endpoint of S3 Tables, and for Glue."""
_NEVER_MS: Final = "32503680000000"
"""A token expiry time in the year 3000."""

Namespace = tuple[str, ...]
"""The levels of a catalog namespace, outermost first."""


def open_catalog(store: str, properties: Mapping[str, str]) -> tuple[Catalog, Namespace]:
    """Return the catalog and the namespace of the cluster's tables. ``store`` is the bucket's URL.

    Raises InvalidError if the catalog is missing or misconfigured.
    """
    require_extra("tables", "An Iceberg table")
    from pyiceberg.catalog import load_catalog
    from pyiceberg.utils.config import Config

    of_node = Config().get_catalog_config(NAME) or {}
    given = {**of_node, **properties}
    defaults = _defaults(store, has_catalog=not _CATALOG_SELECTORS.isdisjoint(given))
    chosen = {**defaults, **given}
    namespace = chosen.pop(_NAMESPACE, NAME)
    folder = chosen.pop(_WAREHOUSE) if _is_rest(given) and _WAREHOUSE not in given else ""
    try:
        catalog = load_catalog(NAME, **chosen)
        if folder:
            catalog.properties.setdefault(_WAREHOUSE, folder)
        return catalog, _levels(catalog, namespace)
    except (ValueError, ImportError) as error:
        raise InvalidError(f"The catalog for tables cannot be used: {error}") from error


def is_s3_tables(catalog: Catalog, namespace: Namespace) -> bool:
    """Return whether a namespace is in Amazon S3 Tables, which chooses its tables' locations, accepts no capitals in
    their names, and stops maintaining a table that has ``history.expire`` properties."""
    if any(_S3_TABLES.match(catalog.properties.get(name, "")) for name in (_WAREHOUSE, "glue.id")):
        return True
    ask_glue = getattr(catalog, "_is_s3tables_database", None)
    return ask_glue is not None and bool(ask_glue(namespace[0]))


def _levels(catalog: Catalog, namespace: str) -> Namespace:
    """Split a namespace such as ``prod.events`` at its dots, unless the catalog has one with that literal name."""
    from pyiceberg.exceptions import ForbiddenError, NoSuchNamespaceError

    if "." not in namespace:
        return (namespace,)
    try:
        catalog.load_namespace_properties((namespace,))
    except NoSuchNamespaceError, ForbiddenError:
        return tuple(namespace.split("."))
    return (namespace,)


def _is_rest(properties: Mapping[str, str]) -> bool:
    """Return whether the properties select an Iceberg REST catalog. Such a catalog expects ``warehouse`` to be a name
    that it knows, so it must not be sent Raylog's default directory URL."""
    return properties.get("type", "rest") == "rest" and properties.get("uri", "").startswith("http")


def _defaults(store: str, *, has_catalog: bool) -> dict[str, str]:
    """Return default pyiceberg properties that keep table files in the cluster's bucket, whose URL is ``store``.

    If the user has configured no catalog (``has_catalog`` is false), a local bucket gets a SQLite catalog, whose folder
    this call creates. A remote bucket without a catalog raises InvalidError.
    """
    folder = local_folder(store)
    if folder is not None:
        tables = folder.absolute() / TABLES_PREFIX
        warehouse = f"file://{tables}"  # pyiceberg does not decode a percent-encoded path
        if has_catalog:
            return {"warehouse": warehouse}
        tables.mkdir(parents=True, exist_ok=True)
        return {"warehouse": warehouse, "type": "sql", "uri": f"sqlite:///{tables}/catalog.db"}
    if not has_catalog:
        raise InvalidError(
            "There is no catalog for tables: add a [catalog] section to the configuration file, for example with "
            'type = "glue".'
        )
    return _remote(store)


def _remote(store: str) -> dict[str, str]:
    url = urlsplit(store)
    options = dict(parse_qsl(url.query))
    folder = f"{url.path.rstrip('/')}/{TABLES_PREFIX.rstrip('/')}"
    if url.scheme == "az":
        return _on_azure(
            find_account(store, options.get("account"), options.get("endpoint"), os.environ), url.netloc, folder
        )
    found = {"warehouse": f"{url.scheme}://{url.netloc}{folder}"}
    if url.scheme == "gs":
        return found | _google_endpoint(options.get("endpoint") or google_emulator(os.environ))
    if "endpoint" in options:
        found |= {"s3.endpoint": options["endpoint"], "s3.region": _ANY_REGION}
    if "region" in options:
        found["s3.region"] = options["region"]
    return found


def _google_endpoint(endpoint: str | None) -> dict[str, str]:
    if endpoint is None:
        return {}
    if endpoint.startswith("https:"):
        return {"gcs.service.host": endpoint}
    # Give an emulator a dummy token, or the client would search for real credentials.
    return {"gcs.service.host": endpoint, "gcs.oauth2.token": "none", "gcs.oauth2.token-expires-at": _NEVER_MS}


def _on_azure(account: AzureAccount, container: str, folder: str) -> dict[str, str]:
    login = {"adls.account-key": account.key, "adls.sas-token": account.sas_token}
    return {
        "warehouse": f"abfss://{container}@{account.name}.dfs.core.windows.net{folder}",
        "adls.account-name": account.name,
        **{name: value for name, value in login.items() if value},
        **_azure_endpoint(account),
    }


def _azure_endpoint(account: AzureAccount) -> dict[str, str]:
    """Return the pyiceberg properties for an Azure account's custom endpoint, or none if it uses the default.

    An account with a key or SAS token gets a connection string rather than a host name. In the adlfs library, a host
    name works only with TLS, and is overridden by any connection string in the environment.
    """
    if account.endpoint is None:
        return {}
    if not (account.key or account.sas_token):
        return {"adls.account-host": account.endpoint.removeprefix("https://").rstrip("/")}
    secret = f"AccountKey={account.key}" if account.key else f"SharedAccessSignature={account.sas_token}"
    return {"adls.connection-string": f"AccountName={account.name};BlobEndpoint={account.endpoint};{secret}"}
