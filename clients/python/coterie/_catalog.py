"""Instances of services, and the catalog that lists them."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from . import _native
from ._values import MemberId, ReadOnlyDict, native_id

Health = Literal["healthy", "degraded", "unhealthy"]
"""A `degraded` instance takes requests, but a check warns about it."""

_NO_METADATA = ReadOnlyDict()


@dataclass(frozen=True, init=False)
class ServiceInstance:
    """An instance of a service, as its member registers it. `dataclasses.replace` returns a changed copy."""

    service: str
    port: int
    """The port at which the instance listens, or 0 if it has none."""
    id: str
    """The name of this instance among those of its member. The default is the service's name."""
    address: str | None
    """The IP address or host name. None stands for the member's IP address."""
    tags: tuple[str, ...]
    """Labels by which clients select instances."""
    metadata: Mapping[str, str] = field(hash=False)
    weight: int
    """The instance's share of requests, relative to the other instances. It is 1 to 65,535."""
    health: Health
    is_draining: bool
    """Whether this instance alone is in maintenance mode."""
    reason: str | None = field(default=None, init=False, compare=False)
    """Why the instance is not healthy, such as `ready: status 503`, if its member has sent a reason."""

    def __init__(
        self,
        service: str,
        port: int,
        *,
        id: str | None = None,
        address: str | None = None,
        tags: Iterable[str] = (),
        metadata: Mapping[str, str] | None = None,
        weight: int = 1,
        health: Health = "healthy",
        is_draining: bool = False,
    ) -> None:
        if isinstance(tags, str | bytes | Mapping) or not isinstance(tags, Iterable):
            raise TypeError(f'invalid tags {tags!r}: pass a list, such as ["canary"], and put pairs into `metadata`')
        if metadata is not None and not isinstance(metadata, Mapping):
            raise TypeError(f'invalid metadata {metadata!r}: pass a mapping, such as {{"version": "2"}}')
        vars(self).update(
            service=service,
            port=port,
            id=service if id is None else id,
            address=address,
            tags=tuple(tags),
            metadata=ReadOnlyDict(metadata) if metadata else _NO_METADATA,
            weight=weight,
            health=health,
            is_draining=bool(is_draining),
        )

    @property
    def is_available(self) -> bool:
        """Whether the instance can take requests, unless its member is draining."""
        return self.health != "unhealthy" and not self.is_draining


@dataclass(frozen=True)
class Endpoint:
    """An entry of the catalog: an instance, and the member that has advertised or registered it."""

    member: MemberId
    instance: ServiceInstance
    """The instance of an advertised service has the service's name as its ID."""
    is_member_draining: bool = False

    @property
    def host(self) -> str:
        """The IP address or host name to connect to."""
        return self.instance.address or self.member.address.rpartition(":")[0].strip("[]")

    @property
    def ip(self) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
        """The IP address to connect to, or None if the instance has a host name."""
        try:
            return ipaddress.ip_address(self.host)
        except ValueError:
            return None

    @property
    def authority(self) -> str:
        """`host:port`, with an IPv6 address in brackets."""
        host = self.host
        return f"[{host}]:{self.instance.port}" if ":" in host else f"{host}:{self.instance.port}"

    @property
    def is_draining(self) -> bool:
        """Whether the instance or its member is in maintenance mode."""
        return self.is_member_draining or self.instance.is_draining

    @property
    def is_available(self) -> bool:
        """Whether the instance should get requests: it is neither unhealthy nor draining."""
        return self.instance.is_available and not self.is_member_draining


def _endpoint(fields: _native._Endpoint) -> Endpoint:
    member, (service, port, id, address, tags, metadata, weight, health, is_draining, reason), member_drains = fields
    instance = ServiceInstance(
        service, port, id=id, address=address, tags=tags, metadata=metadata, weight=weight, health=health
    )
    vars(instance).update(is_draining=is_draining, reason=reason)
    return Endpoint(MemberId(*member), instance, member_drains)


class Catalog:
    """The services of all members at one epoch. It converts a service when the program first looks it up."""

    def __init__(self, source: _native.Catalog) -> None:
        self._source = source
        self._services: dict[str, list[Endpoint]] = {}

    @property
    def epoch(self) -> int:
        """The epoch of the view at which the catalog last changed."""
        return self._source.epoch

    def endpoint_names(self) -> list[str]:
        """Returns the names of the services that have an endpoint, in order."""
        return self._source.endpoint_names()

    def endpoints(self, service: str) -> list[Endpoint]:
        """Returns all endpoints of a service, whatever their health, ordered by member and then by ID."""
        if service not in self._services and (found := self._source.endpoints(service)):
            self._services[service] = [_endpoint(it) for it in found]
        return list(self._services.get(service, ()))

    def available_endpoints(self, service: str) -> list[Endpoint]:
        """Returns the endpoints of a service that should get requests."""
        return [endpoint for endpoint in self.endpoints(service) if endpoint.is_available]

    def endpoints_of(self, member: MemberId) -> list[Endpoint]:
        """Returns the endpoints of a member, ordered by ID."""
        return [_endpoint(it) for it in self._source.endpoints_of(native_id(member))]

    def __eq__(self, other: object) -> bool:
        """Compares the endpoints, and ignores the epochs."""
        if not isinstance(other, Catalog):
            return NotImplemented
        names = {*self.endpoint_names(), *other.endpoint_names()}
        return all(self._source.has_same_endpoints(other._source, name) for name in names)

    def __repr__(self) -> str:
        return f"Catalog(epoch={self.epoch}, services={self.endpoint_names()})"

    def __reduce__(self) -> tuple[Callable[[int, list[Endpoint]], Catalog], tuple[int, list[Endpoint]]]:
        return _unpickle, (self.epoch, [it for name in self.endpoint_names() for it in self.endpoints(name)])


def _unpickle(epoch: int, endpoints: list[Endpoint]) -> Catalog:
    fields = [(native_id(it.member), it.instance, it.is_member_draining) for it in endpoints]
    return Catalog(_native.Catalog(epoch, fields))
