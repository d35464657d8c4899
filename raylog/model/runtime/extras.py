"""Checks that optional dependencies are installed."""

from importlib.util import find_spec

from raylog.model.errors import InvalidError


def require_tables() -> None:
    """Raise InvalidError if the dependency for Iceberg tables is missing."""
    if find_spec("pyiceberg") is None:
        raise InvalidError(f"Tables need pyiceberg: {_how_to_install('tables')}.")


def require_avro() -> None:
    """Raise InvalidError if the dependency for reading Avro values is missing."""
    if find_spec("fastavro") is None:
        raise InvalidError(f"Avro values need fastavro: {_how_to_install('tables')}.")


def require_registry(who_needs: str) -> None:
    """Raise InvalidError if the optional packages for parsing Avro, Protobuf and JSON schemas are missing.
    ``who_needs`` is the start of the error message, such as "The schema registry needs"."""
    if not all(map(_is_installed, ("avro", "grpc_tools", "google.type", "jsonschema"))):
        raise InvalidError(f"{who_needs} additional packages: {_how_to_install('registry')}.")


def require_obstore(extra: str) -> None:
    """Raise InvalidError if the dependencies for ``gcp`` or ``azure`` buckets are missing."""
    login = {"gcp": "google.auth", "azure": "azure.identity"}[extra]
    if not (_is_installed("obstore") and _is_installed(login)):
        kind = {"gcp": "gs", "azure": "az"}[extra]
        raise InvalidError(f"Buckets with {kind}:// need additional packages: {_how_to_install(extra)}.")


def _how_to_install(extra: str) -> str:
    """Return instructions for installing a pip extra. They install from a source checkout, as Raylog is not on PyPI."""
    return f"on every node, run pip install --constraint constraints.txt '.[{extra}]' in Raylog's checkout"


def _is_installed(module: str) -> bool:
    try:
        return find_spec(module) is not None
    except ModuleNotFoundError:  # the parent package is missing too
        return False
