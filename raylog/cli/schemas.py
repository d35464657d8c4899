"""``raylog schemas``: lists, shows, registers and checks schemas through a registry's REST API."""

import sys
from json import loads
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from raylog.cli.options import Json, client_options, client_settings, seconds_option, with_options
from raylog.cli.output import note, print_json, print_rows, say
from raylog.client.properties import PROPERTIES_VARIABLE
from raylog.client.tokens import new_token
from raylog.model.errors import InvalidError, NotFoundError
from raylog.model.text.text_files import read_text
from raylog.protocol.client.properties import OAUTHBEARER, ClientProperties
from raylog.protocol.client.tls import tls_context
from raylog.registry.http_client import HttpRegistry, basic_authorization, subject_path
from raylog.registry.schema import AVRO, JSON, PROTOBUF, TYPES, Reference, Schema

schemas = typer.Typer(help="List, show, register and check the schemas in a schema registry.", no_args_is_help=True)

_TYPES_BY_SUFFIX: Final = {".avsc": AVRO, ".proto": PROTOBUF, ".json": JSON}
_AVRO_ONLY_TYPES: Final = ("record", "error", "enum", "fixed", "map", "int", "long", "float", "double", "bytes")

Url = Annotated[
    str,
    typer.Option(
        "--registry",
        metavar="URL",
        envvar="RAYLOG_REGISTRY",
        help="The URL of the schema registry: Raylog's own ('raylog serve --registry'), or any other with "
        "Confluent's API.",
    ),
]
Credentials = Annotated[
    list[str] | None,
    typer.Option(
        "--property",
        "-X",
        metavar="NAME=VALUE",
        envvar=PROPERTIES_VARIABLE,
        help="A credential or TLS setting for connecting to the registry, under its librdkafka name, such as "
        "sasl.username or ssl.ca.location. Repeatable. If security.protocol has TLS, the login is sent only "
        "over HTTPS.",
    ),
]
Timeout = Annotated[
    float,
    seconds_option(
        help="How many seconds to wait for each response from the schema registry before the command fails."
    ),
]
Subject = Annotated[
    str,
    typer.Argument(
        metavar="SUBJECT",
        help="The subject: the name under which a schema's versions are registered, such as orders-value.",
    ),
]
SchemaFile = Annotated[
    Path,
    typer.Argument(
        metavar="FILE",
        help='The file that contains the schema, alone or in the JSON object of the REST API: {"schema": …}.',
    ),
]
SchemaType = Annotated[
    str | None,
    typer.Option(
        "--type",
        metavar="TYPE",
        help="The format of the schema file: avro, protobuf or json (JSON Schema).",
        show_default="inferred from the file's suffix: .avsc, .proto or .json",
    ),
]
References = Annotated[
    list[str] | None,
    typer.Option(
        "--reference",
        metavar="NAME=SUBJECT:VERSION",
        help="Declare another schema that FILE refers to. NAME is how FILE refers to it: an Avro type name, a "
        "Protobuf import path or a JSON $ref. SUBJECT:VERSION is where it is registered. Repeatable.",
    ),
]
Normalize = Annotated[
    bool,
    typer.Option(
        "--normalize",
        help="Normalise the schema before registering it, so that a different order of JSON properties or "
        "Protobuf fields does not create a new version. By default, the registry's 'normalize' setting decides.",
    ),
]


def _connect(
    context: typer.Context, registry: str, properties: list[str] | None, command_config: Path | None, timeout: float
) -> HttpRegistry:
    given = ClientProperties(client_settings(context, properties, command_config).properties)
    is_https = registry.lower().startswith("https:")
    user, authorization = given.text("sasl.username"), ""
    if given.uses_tls and not is_https:
        if user or given.mechanism == OAUTHBEARER:
            note(f"Connecting without a login: security.protocol={given.protocol} allows it only for an https:// URL.")
    elif given.mechanism == OAUTHBEARER:
        authorization = f"Bearer {new_token(given)}"
    elif user:
        authorization = basic_authorization(f"{user}:{given.text('sasl.password')}")
    tls = tls_context(given) if is_https else None
    return HttpRegistry(registry, timeout_s=timeout, tls=tls, authorization=authorization)


on_registry = with_options(
    {"registry": (Url, "http://127.0.0.1:8081"), **client_options(Credentials), "timeout": (Timeout, 40)}, _connect
)


@schemas.command("list")
@on_registry
def list_subjects(registry: HttpRegistry, json: Json = False) -> None:
    """List the subjects, each with its latest version."""
    rows = [
        {"subject": one["subject"], "version": one["version"], "id": one["id"], "type": one.get("schemaType", AVRO)}
        for one in registry.request("schemas?latestOnly=true")
    ]
    if json:
        print_json(rows)
    else:
        print_rows(rows, empty="There are no subjects: add one with 'raylog schemas register'.")


@schemas.command()
@on_registry
def show(
    registry: HttpRegistry,
    subject: Subject,
    version: Annotated[
        int | None,
        typer.Option(min=1, metavar="N", help="The version of the subject's schema to print.", show_default="latest"),
    ] = None,
    json: Annotated[
        bool,
        typer.Option(
            "--json",
            help="Print a JSON object with the schema's text, id, version and references, instead of only the schema.",
        ),
    ] = False,
) -> None:
    """Print a schema. With --json, also print its id, version and references."""
    try:
        found = registry.request(f"{subject_path(subject)}/versions/{version or 'latest'}")
    except NotFoundError as error:
        raise InvalidError(f"{error} 'raylog schemas list' shows the subjects and their latest versions.") from None
    if json:
        print_json(found)
    else:
        text = Schema.from_json(found).indented_text()
        (say if sys.stdout.isatty() else print)(text)  # a pipe gets the exact text


@schemas.command()
@on_registry
def register(
    registry: HttpRegistry,
    subject: Subject,
    file: SchemaFile,
    schema_type: SchemaType = None,
    reference: References = None,
    normalize: Normalize = False,
    json: Json = False,
) -> None:
    """Register a schema as a subject's next version. If the subject already has the schema, nothing changes."""
    body = _read_schema(file, schema_type, reference).to_json()
    found = registry.request(f"{subject_path(subject)}/versions?normalize={str(normalize).lower()}", body)
    if json:
        print_json(found)
    else:
        say(f"The schema is registered under '{subject}' with the id {found['id']}.")


@schemas.command()
@on_registry
def check(
    registry: HttpRegistry,
    subject: Subject,
    file: SchemaFile,
    schema_type: SchemaType = None,
    reference: References = None,
    json: Json = False,
) -> int:
    """Check whether a schema is compatible with a subject's existing versions, without registering it.

    The subject's compatibility level applies. Exits with status 1 if the schema is incompatible.
    """
    body = _read_schema(file, schema_type, reference).to_json()
    found = registry.request(f"compatibility/{subject_path(subject)}/versions?verbose=true", body)
    if json:
        print_json(found)
    else:
        verdict = f"The schema is {'' if found['is_compatible'] else 'not '}compatible with '{subject}'."
        say(verdict, *found.get("messages", ()))
    return 0 if found["is_compatible"] else 1


def _read_schema(file: Path, schema_type: str | None, references: list[str] | None) -> Schema:
    text = read_text(file, f"The schema file {file}")
    chosen = schema_type.upper() if schema_type else None
    document = _json_in(text)
    if isinstance(document, dict) and isinstance(document.get("schema"), str) and "type" not in document:
        schema = Schema.from_json({"schemaType": chosen} | document)  # a request or response of the REST API
        if chosen not in (None, schema.type):
            raise InvalidError(f"The schemaType in {file} contradicts --type: omit the option.")
        document = _json_in(schema.text)
    else:
        schema = Schema(chosen or _TYPES_BY_SUFFIX.get(file.suffix.lower(), ""), text, ())
    if schema.type not in TYPES:
        raise InvalidError(f"The type of the schema in {file} is unknown: pass --type avro, protobuf or json.")
    if schema.type == JSON and _is_avro(document):
        raise InvalidError(f"The file {file} contains an Avro schema, not a JSON Schema: pass --type avro.")
    return schema._replace(references=tuple(map(_reference, references))) if references else schema


def _json_in(text: str) -> Any:
    """Return the JSON value in a text, or None if it is not JSON."""
    try:
        return loads(text)
    except ValueError, RecursionError:
        return None


def _is_avro(document: Any) -> bool:
    """Return whether a JSON value can only be an Avro schema: a type's name, a union, or a type that JSON lacks."""
    if isinstance(document, dict):
        return document.get("type") in _AVRO_ONLY_TYPES or (
            document.get("type") == "array" and isinstance(document.get("items"), str)
        )
    return isinstance(document, str | list)


def _reference(text: str) -> Reference:
    name, _, place = text.partition("=")
    subject, _, version = place.rpartition(":")
    if not (name and subject and version.isdecimal() and len(version) <= 10):
        raise InvalidError(f"'{text}' is not a reference: write it as NAME=SUBJECT:VERSION.")
    return Reference(name, subject, int(version))
