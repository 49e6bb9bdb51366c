"""Instances of a service with an ID, an address, tags, metadata and a weight. They need cluster version 5."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from . import wire
from .read_only import ReadOnlyDict
from .view import MemberId

Health = Literal["healthy", "degraded", "unhealthy"]
"""A `degraded` instance takes requests, but a check warns about it."""

HEALTH_VALUES: tuple[Health, ...] = ("healthy", "degraded", "unhealthy")
"""In the order of their numbers in the signed bytes."""

IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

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
        return self.instance.address or wire.split(self.member.address)[0]

    @property
    def ip(self) -> IpAddress | None:
        """The IP address to connect to, or None if the instance has a host name."""
        return parse_ip(self.host)

    @property
    def authority(self) -> str:
        """`host:port`, with an IPv6 address in brackets."""
        return wire.join(self.host, self.instance.port)

    @property
    def is_draining(self) -> bool:
        """Whether the instance or its member is in maintenance mode."""
        return self.is_member_draining or self.instance.is_draining

    @property
    def is_available(self) -> bool:
        """Whether the instance should get requests: it is neither unhealthy nor draining."""
        return self.instance.is_available and not self.is_member_draining


@dataclass(frozen=True)
class Registration:
    """The instances that the seeds have committed for one member."""

    instances: Mapping[str, ServiceInstance] = field(default_factory=dict)
    """By ID, in ascending order."""
    sequence: int = field(default=0, compare=False)
    """The number of the member's update that set them."""
    member: MemberId | None = field(default=None, compare=False)
    """The owner of a record that a seed has sent."""


def parse_ip(text: str) -> IpAddress | None:
    """Returns None for anything but an IP address. The seeds accept no zone, such as `%eth0`."""
    try:
        return None if "%" in text else ipaddress.ip_address(text)
    except ValueError:
        return None


def to_json(instance: ServiceInstance) -> wire.Json:
    """Returns the item of a record. Its keys are the names of the fields. Only a seed's item has a reason."""
    item = {**vars(instance), "tags": list(instance.tags), "metadata": dict(instance.metadata)}
    item.pop("reason", None)
    return item


def with_reason(instance: ServiceInstance, reason: object) -> ServiceInstance:
    """Completes a new instance with its reason, if it has one."""
    if reason is not None:
        vars(instance)["reason"] = str(reason)
    return instance


def is_same(one: ServiceInstance | None, other: ServiceInstance | None) -> bool:
    """Compares two instances including their reasons, which `==` ignores."""
    return one == other and (one and one.reason) == (other and other.reason)


def parse_instance(item: wire.Json) -> ServiceInstance:
    instance = ServiceInstance(
        str(item["service"]),
        int(item["port"]),
        id=str(item["id"]),
        address=None if item["address"] is None else str(item["address"]),
        tags=item["tags"],
        metadata=item["metadata"],
        weight=int(item["weight"]),
        health=item["health"],
        is_draining=item["is_draining"],
    )
    return with_reason(instance, item.get("reason"))


def parse_registration(entry: wire.Json, member: MemberId, known: Registration) -> Registration:
    """Returns the record in an entry of an `INSTANCES` message. It shares everything that is equal with `known`."""
    instances = {}
    for item in entry["instances"]:
        instance = known.instances.get(item["id"])
        if instance is None or {**to_json(instance), "reason": instance.reason} != {"reason": None, **item}:
            instance = parse_instance(item)
        instances[instance.id] = instance
    parsed = Registration(instances, int(entry["sequence"]), member)
    return known if (member, parsed.sequence, parsed) == (known.member, known.sequence, known) else parsed
