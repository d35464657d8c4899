"""CreateAcls, DescribeAcls and DeleteAcls. The controller stores the ACLs."""

from typing import Final

from kio.schema.create_acls.v3.request import AclCreation
from kio.schema.delete_acls.v3.request import DeleteAclsFilter
from kio.schema.errors import ErrorCode

from raylog.gateway.context import RequestContext
from raylog.gateway.handlers.common.topic_creation import wait_for_routes
from raylog.gateway.registry import handles
from raylog.model.acls import Acl, AclFilter
from raylog.model.errors import InvalidError, RetryError
from raylog.protocol.kafka.security import (
    AclCreationResult,
    AclDescription,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)
from raylog.protocol.refusals import response_with
from raylog.protocol.values import NO_THROTTLE, i8

SECURITY_DISABLED: Final = (
    "ACLs are disabled because clients do not authenticate: start Raylog with --sasl, or with the broker setting "
    "allow.everyone.if.no.acl.found."
)


def _acl(creation: AclCreation) -> Acl:
    return Acl(
        resource=int(creation.resource_type),
        name=str(creation.resource_name),
        pattern=int(creation.resource_pattern_type),
        principal=str(creation.principal),
        host=str(creation.host),
        operation=int(creation.operation),
        permission=int(creation.permission_type),
    )


def _filter(request: DescribeAclsRequest | DeleteAclsFilter) -> AclFilter:
    return AclFilter(
        resource=int(request.resource_type_filter),
        name=request.resource_name_filter,
        pattern=int(request.pattern_type_filter),
        principal=request.principal_filter,
        host=request.host_filter,
        operation=int(request.operation),
        permission=int(request.permission_type),
    )


@handles(CreateAclsRequest, 1, 3)
async def create_acls(context: RequestContext, request: CreateAclsRequest) -> CreateAclsResponse:
    """CreateAcls (key 30), versions 1-3: KIP-140, KIP-290 (prefixes). Creating an existing ACL has no effect."""
    asked = [_acl(creation) for creation in request.creations]
    results = [_validate(context, acl) for acl in asked]
    good = [acl for acl, (code, _) in zip(asked, results, strict=True) if not code]
    try:
        if good:
            await context.services.controller.create_acls(good)
    except RetryError as error:
        late = ErrorCode.request_timed_out, str(error)
        results = [late if not result[0] else result for result in results]
    else:
        wanted = set(good)
        await wait_for_routes(context, lambda table: wanted <= set(table.acls))
    return CreateAclsResponse(
        throttle_time=NO_THROTTLE,
        results=tuple(AclCreationResult(error_code=code, error_message=message) for code, message in results),
    )


def _validate(context: RequestContext, acl: Acl) -> tuple[ErrorCode, str | None]:
    if not context.services.has_acls:
        return ErrorCode.security_disabled, SECURITY_DISABLED
    try:
        acl.check()
    except InvalidError as error:
        return ErrorCode.invalid_request, str(error)
    return ErrorCode.none, None


@handles(DescribeAclsRequest, 1, 3)
def describe_acls(context: RequestContext, request: DescribeAclsRequest) -> DescribeAclsResponse:
    """DescribeAcls (key 29), versions 1-3: KIP-140, KIP-290 (prefixes). Returns SECURITY_DISABLED if ACLs are off."""
    if not context.services.has_acls:
        return response_with(DescribeAclsResponse, ErrorCode.security_disabled, SECURITY_DISABLED)
    wanted = _filter(request)
    found: dict[tuple[int, str, int], list[Acl]] = {}
    for acl in context.table.acls:
        if wanted.fits(acl):
            found.setdefault(acl[:3], []).append(acl)
    return DescribeAclsResponse(
        throttle_time=NO_THROTTLE,
        error_code=ErrorCode.none,
        error_message=None,
        resources=tuple(
            DescribeAclsResource(
                resource_type=i8(resource),
                resource_name=name,
                pattern_type=i8(pattern),
                acls=tuple(
                    AclDescription(
                        principal=acl.principal,
                        host=acl.host,
                        operation=i8(acl.operation),
                        permission_type=i8(acl.permission),
                    )
                    for acl in acls
                ),
            )
            for (resource, name, pattern), acls in found.items()
        ),
    )


@handles(DeleteAclsRequest, 1, 3)
async def delete_acls(context: RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse:
    """DeleteAcls (key 31), versions 1-3: KIP-140, KIP-290 (prefixes). The response lists the deleted ACLs."""
    filters = [_filter(each) for each in request.filters]
    error, message = ErrorCode.none, None
    deleted: list[tuple[Acl, ...]] = [()] * len(filters)
    if not context.services.has_acls:
        error, message = ErrorCode.security_disabled, SECURITY_DISABLED
    else:
        try:
            deleted = await context.services.controller.delete_acls(filters)
        except RetryError as late:
            error, message = ErrorCode.request_timed_out, str(late)
        except InvalidError as too_many:
            error, message = ErrorCode.policy_violation, str(too_many)
        gone = {acl for found in deleted for acl in found}
        await wait_for_routes(context, lambda table: gone.isdisjoint(table.acls))
    return DeleteAclsResponse(
        throttle_time=NO_THROTTLE,
        filter_results=tuple(
            DeleteAclsFilterResult(
                error_code=error, error_message=message, matching_acls=tuple(_deleted(acl) for acl in found)
            )
            for found in deleted
        ),
    )


def _deleted(acl: Acl) -> DeleteAclsMatchingAcl:
    return DeleteAclsMatchingAcl(
        error_code=ErrorCode.none,
        error_message=None,
        resource_type=i8(acl.resource),
        resource_name=acl.name,
        pattern_type=i8(acl.pattern),
        principal=acl.principal,
        host=acl.host,
        operation=i8(acl.operation),
        permission_type=i8(acl.permission),
    )
