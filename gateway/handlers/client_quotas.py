"""DescribeClientQuotas and AlterClientQuotas."""

from collections.abc import Mapping
from enum import IntEnum

from kio.schema.errors import ErrorCode
from kio.static.primitive import f64

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import wait_for_routes
from raylog.gateway.registry import handles
from raylog.model.admin import AdminResult
from raylog.model.client_quotas import ENTITY_TYPES, IP, ClientQuotas, QuotaAlteration, are_applied, no_such_entity
from raylog.model.errors import RetryError
from raylog.protocol.kafka.configs import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    AlteredEntityData,
    AlteredEntryData,
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    EntryData,
    ValueData,
)
from raylog.protocol.refusals import response_with
from raylog.protocol.values import NO_THROTTLE


class _Match(IntEnum):
    EXACT = 0
    DEFAULT = 1
    ANY = 2
    """Matches an entity with any name, and the default."""


@handles(DescribeClientQuotasRequest, 0, 1)
def describe_client_quotas(
    context: RequestContext, request: DescribeClientQuotasRequest
) -> DescribeClientQuotasResponse:
    """DescribeClientQuotas (key 48), versions 0-1: KIP-546."""
    if (fault := _fault(request.components)) is not None:
        return response_with(DescribeClientQuotasResponse, *fault)
    wanted = {component.entity_type: component for component in request.components}
    entries = tuple(
        EntryData(
            entity=tuple(EntityData(entity_type=type_, entity_name=name) for type_, name in quotas.entity),
            values=tuple(ValueData(key=key, value=f64(value)) for key, value in quotas.values.items()),
        )
        for quotas in context.table.client_quotas
        if _is_wanted(quotas, wanted, is_strict=request.strict)
    )
    return response_with(DescribeClientQuotasResponse, ErrorCode.none, entries=entries)


def _fault(components: tuple[ComponentData, ...]) -> tuple[ErrorCode, str] | None:
    """Return the error code and message for an invalid filter, or None if the filter is valid."""
    types = [component.entity_type for component in components]
    for component in components:
        if component.entity_type not in ENTITY_TYPES:
            code = ErrorCode.unsupported_version if component.entity_type else ErrorCode.invalid_request
            return code, no_such_entity(component.entity_type)
        match_type = int(component.match_type)
        if match_type not in set(_Match):
            return ErrorCode.invalid_request, f"The quota filter has an unknown match type {match_type}."
        if (match_type == _Match.EXACT) != (component.match is not None):
            return (
                ErrorCode.invalid_request,
                "An exact match requires an entity name, and other match types must not have one.",
            )
    if len(set(types)) < len(types):
        return ErrorCode.invalid_request, "Each entity type may appear only once in a quota filter."
    if IP in types and len(types) > 1:
        return ErrorCode.invalid_request, "A quota filter cannot combine the entity type 'ip' with other types."
    return None


def _is_wanted(quotas: ClientQuotas, wanted: Mapping[str, ComponentData], *, is_strict: bool) -> bool:
    """Return whether a quota's entity, such as a user and client id, matches a DescribeClientQuotas filter.

    It must match every component of the filter ``wanted``. With ``is_strict``, it must also have no other components.
    """
    entity = dict(quotas.entity)
    if is_strict and entity.keys() != wanted.keys():
        return False
    return all(
        type_ in entity and (int(component.match_type) == _Match.ANY or entity[type_] == component.match)
        for type_, component in wanted.items()
    )


@handles(AlterClientQuotasRequest, 0, 1, left_out="Host names as `ip` entities.")
async def alter_client_quotas(context: RequestContext, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse:
    """AlterClientQuotas (key 49), versions 0-1: KIP-546. The controller checks and stores the quotas."""
    alterations = [
        QuotaAlteration(
            entity=tuple((part.entity_type, part.entity_name) for part in entry.entity),
            changes=tuple((op.key, None if op.remove else float(op.value)) for op in entry.ops),
        )
        for entry in request.entries
    ]
    try:
        results = await context.services.controller.alter_client_quotas(
            alterations, validate_only=request.validate_only
        )
    except RetryError as error:
        code = int(ErrorCode.request_timed_out)
        results = [AdminResult(error_code=code, error_message=str(error))] * len(alterations)
    if not request.validate_only:
        done = [alteration for alteration, result in zip(alterations, results, strict=True) if not result.error_code]
        await wait_for_routes(context, lambda table: are_applied(table.client_quotas, done))
    return AlterClientQuotasResponse(
        throttle_time=NO_THROTTLE,
        entries=tuple(
            AlteredEntryData(
                error_code=ErrorCode(result.error_code),
                error_message=result.error_message,
                entity=tuple(
                    AlteredEntityData(entity_type=type_, entity_name=name) for type_, name in alteration.entity
                ),
            )
            for alteration, result in zip(alterations, results, strict=True)
        ),
    )
