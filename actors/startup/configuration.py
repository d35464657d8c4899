"""Builds and validates the configuration with which a cluster starts, for the commands and for ``raylog.cluster``."""

import os
from collections.abc import Callable, Collection, Mapping, MutableMapping
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

from raylog.actors.nice_task import begin_in_thread
from raylog.model.config import ClusterConfig, without_named_tables
from raylog.model.dependent_limits import conflicts
from raylog.model.errors import InvalidError
from raylog.model.limits import ON_A_FOLDER, Limits
from raylog.model.security import CredentialAlteration, user_credentials
from raylog.model.settings import broker_config, listener_keys
from raylog.model.settings.broker_config_keys import SUPER_USERS
from raylog.model.settings.config_file import ConfigFile, read_config_file
from raylog.model.settings.config_paths import with_expanded_paths
from raylog.model.settings.listener_settings import listeners_of
from raylog.model.settings.registry_settings import check_registry
from raylog.model.settings.server_properties import AUTHORIZER

ADMIN_VARIABLE = "RAYLOG_ADMIN"
_REAUTH_SETTING = "connections.max.reauth.ms"
_TOKEN_SETTINGS = "sasl.oauthbearer."
_LOCAL_SCHEMES = ("", "file")
_LISTEN_ON_EVERY_NODE = "0.0.0.0:9092"
_FOLDER_S_MAX = 3.0


def build_config(
    config_file: Path | None,
    given: Mapping[str, object],
    origin: str,
    warn: Callable[[str], None],
    *,
    joins: bool,
    running: ClusterConfig | None = None,
) -> ClusterConfig:
    """Build the cluster configuration. The ``given`` settings, which errors attribute to ``origin``, override the file,
    which overrides the defaults. If the bucket is a local folder, this also creates the default file WAL's folder,
    unless the user declared the WAL class ``file``.

    ``joins`` means that Raylog is deployed on an existing Ray cluster, where it listens on all interfaces by default.

    If Raylog is already running, pass its configuration as ``running``. It then takes the place of the defaults. A
    table such as ``[wal]`` from the file or options replaces the running cluster's whole table.

    Passes warnings and ignored Kafka settings to ``warn``. Raises InvalidError if the configuration is invalid.
    """
    file = ConfigFile() if config_file is None else read_config_file(config_file)
    in_file = file.values
    if running is not None:
        base = without_named_tables(running, {**in_file, **given})
    else:
        base = ClusterConfig(listen=_LISTEN_ON_EVERY_NODE) if joins else ClusterConfig()
    base = base.with_values(in_file, str(config_file))
    config = with_checked_tls(with_expanded_paths(base.with_values(given, origin), warn))
    _check_settings(config, warn)
    config = _with_checked_listeners(config, {**in_file, **given})
    _check_authentication(config)
    if file.has_authorizer:
        _check_acls_are_enforced(config)
    _warn_of_unused_registry_settings(config, in_file, given, warn)
    check_registry(config)
    config = _with_checked_policy(config, {**in_file, **given}, running)
    _warn_of_unused_policy(config, warn, joins=joins)
    _warn_of_unusable_relay(config.relay, warn, joins=joins)
    config = with_default_wals(config)  # last, because it creates a folder
    for warning in file.warnings:
        warn(f"{config_file}: {warning}")
    if file.ignored:
        warn(f"Ignoring the settings in {config_file} that have no effect in Raylog: {', '.join(file.ignored)}.")
    return config


def _with_checked_policy(config: ClusterConfig, named: Collection[str], running: ClusterConfig | None) -> ClusterConfig:
    """Return the configuration with the source of its scaling policy. Raises InvalidError unless the policy loads.

    The file is read only if the user has ``named`` it, because a ``running`` cluster's may be on another machine.
    """
    if config.scaling_policy in ("", "default"):
        options = config.scaling_policy_options if "scaling_policy_options" in named else {}
        return replace(config, scaling_policy="", scaling_policy_options=options, scaling_policy_source="")
    from raylog.scaling.process import check_policy
    from raylog.scaling.spec import checked_options, configured_policy, read_policy

    if "scaling_policy" in named:
        read = read_policy(config.scaling_policy)
        config = replace(config, scaling_policy=read.name, scaling_policy_source=read.source)
        if running is not None and running.scaling_policy != read.name and "scaling_policy_options" not in named:
            config = replace(config, scaling_policy_options={})  # they were those of the previous policy
    checked_options(config.scaling_policy_options)
    # A policy that has stopped loading must not prevent other changes, or the restart of a head node.
    if running is None or configured_policy(config) != configured_policy(running):
        check_policy(configured_policy(config))
    return config


def _warn_of_unused_policy(config: ClusterConfig, warn: Callable[[str], None], *, joins: bool) -> None:
    if not config.scaling_policy:
        if config.scaling_policy_options:
            warn("scaling_policy_options has no effect without a policy: add --scaling-policy, or leave it out.")
        return
    settings = broker_config.effective(config.broker)
    if not joins:
        warn("The scaling policy has no effect on a single node: use --address, or 'raylog lab simulate --policy'.")
    elif settings.raylog_scaling_nodes_max <= settings.raylog_scaling_nodes_min:
        warn("The scaling policy has no effect unless raylog.scaling.nodes.max is set above raylog.scaling.nodes.min.")


def _warn_of_unusable_relay(folder: str, warn: Callable[[str], None], *, joins: bool) -> None:
    """Only warn, because the cluster works without its relay, and this machine may not need the folder."""
    if not folder:
        return
    if not joins:
        warn("The relay has no effect on a single node: use --address, or leave it out.")
        return
    is_usable = begin_in_thread(lambda: os.path.isdir(folder) and os.access(folder, os.W_OK | os.X_OK), "relay-check")
    try:
        problem = "" if is_usable.result(_FOLDER_S_MAX) else "is missing or not writable"
    except TimeoutError:
        problem = "does not respond"
    if problem:
        warn(
            f"Warning: The relay's folder {folder} {problem} on this machine: mount it on every node that has a zone, "
            "and check them with 'raylog doctor --probe'."
        )


def _warn_of_unused_registry_settings(
    config: ClusterConfig, in_file: Collection[str], given: Collection[str], warn: Callable[[str], None]
) -> None:
    """Warn about each setting of the schema registry if the registry is off. A file that says
    ``registry = false`` may keep its other settings."""
    if config.registry:
        return
    if "registry_port" in given:
        warn("--registry-port has no effect without --registry: add --registry, or leave it out.")
    for name in ("registry_port", "registry_listener"):
        if name in in_file and "registry" not in in_file:
            warn(f"{name} has no effect without the registry: add registry = true, or leave it out.")


def _check_acls_are_enforced(config: ClusterConfig) -> None:
    """Raise InvalidError if Kafka's standard authorizer would deny clients that Raylog admits. Without authentication,
    Kafka applies the ACLs of ``User:ANONYMOUS``, whereas Raylog enforces ACLs only if they allow by default."""
    settings = broker_config.effective(config.broker)
    if not (
        any(listener.security.knows_clients for listener in listeners_of(config))
        or settings.allow_everyone_if_no_acl_found
        or "User:ANONYMOUS" in map(str.strip, settings.super_users.split(";"))
    ):
        raise InvalidError(
            f"{AUTHORIZER} is set, but no listener authenticates clients, so Raylog's built-in ACLs would not be "
            f"enforced: add {_sasl_switch(config)}, set allow.everyone.if.no.acl.found to true, or remove the "
            "authorizer to admit every client."
        )


def _check_settings(config: ClusterConfig, warn: Callable[[str], None]) -> None:
    """Validate store URLs, WAL classes, limits and broker settings before Ray starts. Raises InvalidError."""
    from raylog.storage.stores.store_url import local_folder
    from raylog.storage.wals.wal_class import require_safe_classes

    require_safe_classes(config.wal)
    local_folder(config.store)
    local_folder(config.follow or config.store)
    for conflict in conflicts(Limits.from_mapping(config.limits).by_name()):
        warn(f"Warning: {conflict}")
    broker_config.validate(config.broker, at_start=True)


def _with_checked_listeners(config: ClusterConfig, named: Collection[str]) -> ClusterConfig:
    """Validate the listeners, and return the configuration with absolute paths for their TLS files.

    ``named`` lists the settings that the user gave explicitly. Raises InvalidError if a listener cannot be used, or if
    the user combined ``listeners`` with ``--listen`` or ``--advertise``.
    """
    listeners = listeners_of(config)
    if listener_keys.LISTENERS not in config.broker:
        return config
    from raylog.gateway.authentication.tls import Tls

    for flag, setting in (("listen", listener_keys.LISTENERS), ("advertise", listener_keys.ADVERTISED)):
        if flag in named:
            raise InvalidError(
                f"--{flag} ('{flag}' in the configuration file) cannot be combined with listeners: remove it, and put "
                f"its address in {setting}."
            )
    paths: dict[str, str] = {}
    for listener in (each for each in listeners if each.security.certificate):
        names = (listener_keys.prefixed(listener.name, suffix) for suffix in listener_keys.FILES)
        own = {name: _absolute(path) for name in names if (path := config.broker.get(name, "").strip())}
        try:
            Tls(listener.security)
        except InvalidError as error:
            raise InvalidError(f"{', '.join(own)}: {error}") from error
        paths |= own
    return replace(config, broker=config.broker | paths)


def _absolute(path: str) -> str:
    """Make a TLS file's path absolute without resolving symbolic links.

    Kubernetes and certbot renew a certificate by repointing a link, so a resolved path would miss the renewal.
    """
    return os.path.normpath(Path(path).absolute())


def _check_authentication(config: ClusterConfig) -> None:
    """Raise InvalidError for authentication settings that have no effect or that no client could use."""
    security = config.security
    with_sasl = [listener.security for listener in listeners_of(config) if listener.security.sasl]
    of_tokens = sorted(name for name in config.broker if name.startswith(_TOKEN_SETTINGS))
    settings = {
        "sasl_plain_without_tls": security.plain_without_tls,
        _REAUTH_SETTING: security.session_ms_max > 0,
        **dict.fromkeys(of_tokens, True),
    }
    useless = [name for name, is_set in settings.items() if is_set]
    if useless and not with_sasl:
        raise InvalidError(
            f"{useless[0]} has no effect without {_sasl_switch(config)}: add {_sasl_switch(config)}, or leave it out."
        )
    if security.tokens is None:
        if of_tokens:
            raise InvalidError(
                f"{of_tokens[0]} has no effect without {_TOKEN_SETTINGS}jwks.endpoint.url: set that too."
            )
        return
    if not any(each.certificate or each.plain_without_tls for each in with_sasl):
        remedy = "a SASL_SSL listener" if listener_keys.LISTENERS in config.broker else "--tls-certificate FILE"
        raise InvalidError(
            f"OAuth tokens are accepted only over encrypted connections: add {remedy}. Behind a proxy "
            "that terminates TLS, set sasl_plain_without_tls = true."
        )
    if security.tokens.keys_url.startswith("file:"):
        from raylog.gateway.authentication.tokens import keys_in, read_keys_file

        keys_in(read_keys_file(security.tokens.keys_url))


def _sasl_switch(config: ClusterConfig) -> str:
    """Return the phrase that error messages use for the way to enable SASL. It is "a SASL listener" if the
    configuration sets ``listeners``, and otherwise "--sasl"."""
    return "a SASL listener" if listener_keys.LISTENERS in config.broker else "--sasl"


def with_checked_tls(config: ClusterConfig) -> ClusterConfig:
    """Return the configuration with absolute TLS paths. Raises InvalidError if the TLS files are unusable."""
    names = ("tls_certificate", "tls_key", "tls_client_ca")
    given = {name: _absolute(getattr(config, name)) for name in names if getattr(config, name)}
    if not given:
        return config
    if "tls_certificate" not in given:
        raise InvalidError("A TLS key or client CA has no effect without a certificate: add --tls-certificate FILE.")
    from raylog.gateway.authentication.tls import Tls

    config = config.with_values(given, "command line")
    Tls(config.security)
    return config


def with_admin(
    config: ClusterConfig, environ: MutableMapping[str, str]
) -> tuple[ClusterConfig, list[CredentialAlteration]]:
    """Set up the first administrator from the environment variable ``RAYLOG_ADMIN=NAME:PASSWORD``.

    Returns the configuration with that user added to ``super.users``, and the credentials to create. If the variable is
    unset, returns the unchanged configuration and no credentials.

    The variable is removed from ``environ``, so that no child process inherits the password. Raises InvalidError if the
    value is malformed or no listener uses SASL.
    """
    text = environ.pop(ADMIN_VARIABLE, "")
    if not text:
        return config, []
    name, _, password = text.partition(":")
    if not name or not password:
        raise InvalidError(f"{ADMIN_VARIABLE} needs a user name and a password: write it as NAME:PASSWORD.")
    if ";" in name:
        raise InvalidError(f"The user name in {ADMIN_VARIABLE} contains ';', which separates super users: remove it.")
    if not any(listener.security.sasl for listener in listeners_of(config)):
        raise InvalidError(
            f"{ADMIN_VARIABLE} is set, but authentication is disabled: add {_sasl_switch(config)}, or unset the "
            "variable."
        )
    others = [user for user in config.broker.get(SUPER_USERS, "").split(";") if user and user != f"User:{name}"]
    super_users = ";".join([*others, f"User:{name}"])
    return config.with_values({"broker": {SUPER_USERS: super_users}}, ADMIN_VARIABLE), user_credentials(name, password)


def with_default_wals(config: ClusterConfig) -> ClusterConfig:
    """Return the configuration with absolute bucket paths, the built-in WAL classes and a default WAL class.

    The class ``object`` is always declared. If the bucket is a local folder, this also adds the class ``file`` and
    creates its folder, unless the user declared that class. A local bucket has its own default limits
    (``ON_A_FOLDER``).

    Raises InvalidError if the default class is not declared, or if a WAL folder that every node needs is missing.
    """

    from raylog.storage.stores.store_url import local_folder
    from raylog.storage.wals.default_wal import default_wal_folder, is_outside_volume
    from raylog.storage.wals.wal_class import parse_wal_class

    def absolute(url: str) -> str:
        parts = urlsplit(url)
        if parts.scheme not in _LOCAL_SCHEMES:
            return url
        return Path(parts.path).resolve().as_uri() + (f"?{parts.query}" if parts.query else "")

    parts = urlsplit(config.store)
    local = parts.scheme in _LOCAL_SCHEMES
    wal = {"object": "object:", **config.wal}
    if local:
        folder = Path(parts.path).resolve()
        if "file" not in wal:
            # Raylog never creates a mount point, which would hide a missing volume. This folder is not a mount point.
            default_folder = default_wal_folder(folder)
            try:
                default_folder.mkdir(parents=True, exist_ok=True)
            except OSError as error:
                raise InvalidError(
                    f"The WAL's folder {default_folder} cannot be created ({error.strerror}): check the path and its "
                    "permissions, or choose another folder with --wal file=file:///PATH."
                ) from error
            wal["file"] = default_folder.as_uri()
            config = replace(config, has_outside_wal=is_outside_volume(folder))
    default = config.default_wal or ("file" if local else "object")
    if default not in wal:
        raise InvalidError(f"The default WAL class '{default}' is not declared: add --wal {default}=URL.")
    for name, url in wal.items():
        wal_class = parse_wal_class(name, url)
        # If only some nodes have a class, this node need not have its folder.
        is_everywhere = not (wal_class.label or wal_class.resource)
        for place in (wal_class.mount, *map(local_folder, wal_class.buckets)):
            if place is not None and is_everywhere and not place.is_dir():
                raise InvalidError(
                    f"The folder {place} of WAL class '{name}' does not exist: mount its volume, or create the folder."
                )
    # Limits from the configuration file override the defaults for a local folder.
    limits = {**ON_A_FOLDER, **config.limits} if local else config.limits
    follow = config.follow and absolute(config.follow)
    return replace(config, store=absolute(config.store), follow=follow, wal=wal, default_wal=default, limits=limits)
