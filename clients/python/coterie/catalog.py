"""The services that the members advertise."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property

from . import wire
from .view import MemberId


@dataclass(frozen=True)
class Service:
    """One service of one member."""

    port: int
    is_healthy: bool


@dataclass(frozen=True)
class Advertisement:
    """The complete service state of one member."""

    services: Mapping[str, Service] = field(default_factory=dict)
    is_draining: bool = False
    sequence: int = field(default=0, compare=False)
    """The number of the member's update that set this state."""


@dataclass(frozen=True)
class Instance:
    """One member that advertises a service."""

    member: MemberId
    port: int
    is_healthy: bool
    is_draining: bool

    @property
    def address(self) -> str:
        """The `ip:port` at which the service listens."""
        return wire.join(wire.split(self.member.address)[0], self.port)

    @property
    def is_available(self) -> bool:
        """Whether the instance is healthy and its member is not draining."""
        return self.is_healthy and not self.is_draining


@dataclass(frozen=True)
class Catalog:
    """The services of all members at one epoch of the view."""

    epoch: int = field(default=0, compare=False)
    advertisements: Mapping[MemberId, Advertisement] = field(default_factory=dict)

    @cached_property
    def _instances(self) -> dict[str, list[Instance]]:
        found: dict[str, list[Instance]] = {}
        for member in sorted(self.advertisements):
            advertisement = self.advertisements[member]
            for name, service in advertisement.services.items():
                instance = Instance(member, service.port, service.is_healthy, advertisement.is_draining)
                found.setdefault(name, []).append(instance)
        return found

    def names(self) -> list[str]:
        """Returns the names of the services that have an instance, in order."""
        return sorted(self._instances)

    def instances(self, service: str) -> list[Instance]:
        return list(self._instances.get(service, ()))

    def available(self, service: str) -> list[Instance]:
        """Returns the instances that can take requests."""
        return [instance for instance in self._instances.get(service, ()) if instance.is_available]


def parse_advertisements(message: wire.Json) -> dict[MemberId, Advertisement]:
    """Returns the entries of a `CATALOG` message."""
    return {
        MemberId(wire.at(entry), int(entry["incarnation"])): Advertisement(
            {name: Service(int(it["port"]), bool(it["healthy"])) for name, it in entry["services"].items()},
            bool(entry["draining"]),
            int(entry["sequence"]),
        )
        for entry in message["members"]
    }
