"""The registry's contents, as a pure state machine over the records of ``_schemas``.

It also reads the records of Confluent's, Karapace's and Redpanda's registries, which a link may copy into the topic.
"""

import base64
import logging
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final, NamedTuple

import orjson

from raylog.registry import contracts
from raylog.registry.errors import Code, RegistryError
from raylog.registry.records import CONFIG, CONTEXT, LINEAGE_KEY, MODE, OTHER_CONTEXTS, TRAILER_KEY, Version
from raylog.registry.schema import LATEST, Schema
from raylog.registry.subjects import DEFAULT_CONTEXT, context_of, qualified, split

CONTRACT_SETTINGS: Final = {
    "defaultMetadata": contracts.metadata_of,
    "overrideMetadata": contracts.metadata_of,
    "defaultRuleSet": contracts.rule_set_of,
    "overrideRuleSet": contracts.rule_set_of,
}
_NOT_SETTINGS: Final = ("subject", "offset", "ts")
_GUID_BYTES: Final = 16
_log = logging.getLogger("raylog.registry")


class Setting(NamedTuple):
    """The value of a CONFIG, MODE or CONTEXT record, and the record keys under which it has been written.

    There can be several keys, because registries encode the same key differently.
    """

    fields: Mapping[str, Any]
    keys: tuple[bytes, ...]


_UNSET: Final = Setting({}, ())


class RegistryState:
    """The registry's subjects, versions and settings, built in memory from the records of ``_schemas``.

    Subject names are qualified: ``:.context:subject``, or just ``subject`` in the default context.
    """

    def __init__(self) -> None:
        self.subjects: dict[str, dict[int, Version]] = {}
        self.highest_ids: dict[str, int] = {}
        """The highest id that each context has ever used."""
        self.id_floors: dict[str, int] = {}
        """The id up to which each context's ids may have been issued elsewhere (``ids``)."""
        self.lineage = ""
        """The lineage to which ``id_floors`` applies. Empty if it is unknown."""
        self._settings: dict[str, dict[str, Setting]] = {CONFIG: {}, MODE: {}, CONTEXT: {}}
        self._by_id: dict[int, list[Version]] = {}
        self._by_digest: dict[bytes, list[Version]] = {}

    def apply(self, offset: int, key: bytes | None, value: bytes | None) -> None:
        """Apply the topic's next record. As in Confluent's registry, a malformed one is logged and skipped."""
        try:
            fields = None if value is None else orjson.loads(value)
            if key == TRAILER_KEY:
                for context, highest in (fields or {}).get("highestIds", {}).items():
                    self._raise_highest_id(context, int(highest))
            elif key == LINEAGE_KEY and fields is not None:
                self.id_floors = {context: int(floor) for context, floor in fields["idFloors"].items()}
                self.lineage = str(fields["lineage"])
            else:
                self._apply_change(offset, key or b"", fields)
        except (
            ValueError,
            LookupError,
            TypeError,
            AttributeError,
            OverflowError,
            RecursionError,
            RegistryError,
        ) as error:
            _log.warning("skipping the malformed record at offset %d of _schemas: %r", offset, error)

    def _apply_change(self, offset: int, key: bytes, value: Any) -> None:
        named = orjson.loads(key)
        if value is not None and named.get("seq") not in (None, offset):
            return  # Redpanda's writer lost a race for this offset, and did not acknowledge the record
        subject = qualified(named.get("subject") or "")
        match named["keytype"]:
            case "SCHEMA":
                self._put_version(subject, int(named["version"]), key, value)
            case "CONFIG" | "MODE" as key_type:
                self._put_setting(key_type, subject, key, value)
            case "CONTEXT":
                self._put_setting(CONTEXT, str(named["context"]), key, value)
            case "DELETE_SUBJECT" if value is not None:
                for version in self.versions(subject):  # Redpanda omits the version
                    version.is_deleted = version.number <= (value.get("version") or version.number)
            case "CLEAR_SUBJECT" if value is not None:
                for version in [each for each in self.in_scope(subject) if each.is_deleted]:
                    self._remove(version)

    def _put_version(self, subject: str, number: int, key: bytes, value: Any) -> None:
        version = None if value is None else _version_of(subject, number, value)
        if version is not None and version.id in self._by_id:
            holders = self.with_id(version.id, context_of(subject))
            if holders and holders[0].schema.text != version.schema.text:
                raise ValueError(f"the id {version.id} belongs to another schema")
        earlier = self.subjects.get(subject, {}).get(number)
        if earlier is not None:
            self._remove(earlier)
        if version is not None:
            version.keys = (key,) if earlier is None else _with_key(earlier.keys, key)
            self.subjects.setdefault(subject, {})[number] = version
            self._by_id.setdefault(version.id, []).append(version)
            self._by_digest.setdefault(version.digest, []).append(version)
            self._raise_highest_id(context_of(subject), version.id)

    def _remove(self, version: Version) -> None:
        del self.subjects[version.subject][version.number]
        if not self.subjects[version.subject]:
            del self.subjects[version.subject]
        self._by_id[version.id].remove(version)
        self._by_digest[version.digest].remove(version)

    def _put_setting(self, key_type: str, scope: str, key: bytes, value: Any) -> None:
        if value is None:
            self._settings[key_type].pop(scope, None)
            return
        fields = {name: each for name, each in value.items() if each is not None and name not in _NOT_SETTINGS}
        fields |= {name: read(fields[name]) for name, read in CONTRACT_SETTINGS.items() if name in fields}
        self._settings[key_type][scope] = Setting(fields, _with_key(self.setting(key_type, scope).keys, key))

    def _raise_highest_id(self, context: str, schema_id: int) -> None:
        if schema_id > self.highest_ids.get(context, 0):
            self.highest_ids[context] = schema_id

    # Queries

    def setting(self, key_type: str, scope: str) -> Setting:
        """Return a subject's or context's own CONFIG, MODE or CONTEXT entry, without inherited values. It may be
        empty."""
        return self._settings[key_type].get(scope) or _UNSET

    @property
    def has_contexts(self) -> bool:
        """Whether any context other than the default has had a schema."""
        return len(self.highest_ids) > (DEFAULT_CONTEXT in self.highest_ids)

    def last_id(self, context: str) -> int:
        """Return the highest id that may have been issued in a context, by this registry or another."""
        floor = self.id_floors.get(context, self.id_floors.get(OTHER_CONTEXTS, 0))
        return max(floor, self.highest_ids.get(context, 0))

    def contexts(self) -> list[str]:
        return sorted({DEFAULT_CONTEXT, *self._settings[CONTEXT], *map(context_of, self.subjects)})

    def versions(self, subject: str, *, with_deleted: bool = False) -> list[Version]:
        """Return a subject's versions, oldest first."""
        found = sorted(self.subjects.get(subject, {}).items())
        return [version for _, version in found if with_deleted or not version.is_deleted]

    def existing_versions(self, subject: str, *, with_deleted: bool = False) -> list[Version]:
        """Return a subject's versions, oldest first. Raises RegistryError if it has none."""
        if found := self.versions(subject, with_deleted=with_deleted):
            return found
        raise RegistryError(Code.NO_SUBJECT, f"Subject '{subject}' not found.")

    def version(self, subject: str, number: int, *, with_deleted: bool = False) -> Version:
        """Return one version, or the newest for LATEST. Raises RegistryError if it does not exist."""
        found = self.subjects.get(subject, {}).get(number)
        if found is not None and (with_deleted or not found.is_deleted):
            return found
        versions = self.existing_versions(subject, with_deleted=with_deleted)
        if number != LATEST:
            raise RegistryError(Code.NO_VERSION, f"Version {number} not found.")
        return versions[-1]

    def in_scope(self, scope: str) -> Iterator[Version]:
        """Yield all versions of a subject or a context, including soft-deleted ones."""
        context, subject = split(scope)
        for name in [scope] if subject else [name for name in self.subjects if context_of(name) == context]:
            yield from self.subjects.get(name, {}).values()

    def in_any_context(self, subject: str) -> str:
        """Look for a subject in the other contexts if its name is unqualified and the default context lacks it.

        Return the qualified name from the alphabetically first context that has it. In all other cases, return
        ``subject`` unchanged.
        """
        if subject in self.subjects:
            return subject
        names = (qualified(subject, context) for context in sorted(self.highest_ids))
        return next((name for name in names if name in self.subjects), subject)

    def with_id(self, schema_id: int, context: str) -> list[Version]:
        return [each for each in self._by_id.get(schema_id, ()) if context_of(each.subject) == context]

    def find_id(self, schema_id: int, subject: str) -> list[Version]:
        """Return the subject versions whose schema has the id ``schema_id``. Each context has its own ids, and
        ``subject`` selects the context.

        If ``subject`` is unqualified, look in every context for a subject of that name that uses the id. The
        alphabetically first matching context is selected, or the default context if none matches.
        """
        context, name = split(subject)
        if context == DEFAULT_CONTEXT and self.has_contexts:
            places = (split(each.subject) for each in self._by_id.get(schema_id, ()))
            context = min((other for other, its_name in places if name == its_name), default=context)
        return self.with_id(schema_id, context)

    def with_digest(self, digest: bytes) -> list[Version]:
        return list(self._by_digest.get(digest, ()))

    def referrers(self, targets: Collection[Version]) -> list[Version]:
        """Return the versions that directly reference any of ``targets``, including soft-deleted ones."""
        places = {(target.subject, target.number) for target in targets}
        return [
            version
            for subject, versions in self.subjects.items()
            for version in versions.values()
            for reference in version.schema.references
            if (qualified(reference.subject, context_of(subject)), reference.version) in places
        ]


def _version_of(subject: str, number: int, value: Any) -> Version:
    schema = Schema.from_json(value)
    digest = base64.b64decode(value.get("md5") or "")
    return Version(
        subject=subject,
        number=number,
        id=int(value["id"]),
        digest=digest if len(digest) == _GUID_BYTES else schema.digest(),
        schema=schema,
        is_deleted=bool(value.get("deleted")),
    )


def _with_key(keys: tuple[bytes, ...], key: bytes) -> tuple[bytes, ...]:
    return keys if key in keys else (*keys, key)
