"""The services that the members advertise, and the instances that they register."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from . import wire
from .instances import Endpoint, Health, Registration, ServiceInstance, parse_ip
from .view import MemberId, View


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
    """One member that advertises a service. Superseded by `Endpoint`."""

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
class MemberRecords:
    """The two records of one member, as it has sent them."""

    advertised: Advertisement = Advertisement()
    registered: Registration = Registration()

    def _plain_services(self) -> dict[str, Service]:
        """A registered instance hides an advertised service whose name is its ID."""
        return {name: it for name, it in self.advertised.services.items() if name not in self.registered.instances}

    def endpoints(self, member: MemberId) -> list[Endpoint]:
        instances = dict(self.registered.instances)
        for name, service in self._plain_services().items():
            health: Health = "healthy" if service.is_healthy else "unhealthy"
            instances[name] = ServiceInstance(name, service.port, health=health)
        return [Endpoint(member, instances[key], self.advertised.is_draining) for key in sorted(instances)]

    def advertisement(self, member: MemberId) -> Advertisement:
        """Returns the advertisement with the instances that it can express, as a session of version 4 gets it.

        An advertisement has one port per service, at the member's own address. The first available instance takes it.
        """
        if not self.registered.instances:
            return self.advertised
        services, own_ip = self._plain_services(), parse_ip(wire.split(member.address)[0])
        for instance in self.registered.instances.values():
            if instance.port and (instance.address is None or parse_ip(instance.address) == own_ip):
                shown = services.get(instance.service)
                if shown is None or (instance.is_available and not shown.is_healthy):
                    services[instance.service] = Service(instance.port, instance.is_available)
        return replace(self.advertised, services=dict(sorted(services.items())))


@dataclass(frozen=True)
class Catalog:
    """The services of all members at one epoch of the view.

    The methods for endpoints list every instance. The others are superseded, and list only what an `Instance` can
    express: for each member and service, one port at the member's IP address.
    """

    epoch: int = field(default=0, compare=False)
    advertisements: Mapping[MemberId, Advertisement] = field(default_factory=dict)
    _records: Mapping[MemberId, MemberRecords] = field(default_factory=dict, repr=False)
    """The records of the members that have sent instances. Each of them is also in `advertisements`."""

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
        """Returns the names of the services that have an `Instance`, in order. Superseded by `endpoint_names`."""
        return sorted(self._instances)

    def instances(self, service: str) -> list[Instance]:
        """Returns at most one instance per member, whatever its health. Superseded by `endpoints`."""
        return list(self._instances.get(service, ()))

    def available(self, service: str) -> list[Instance]:
        """Returns at most one available instance per member. Superseded by `available_endpoints`."""
        return [instance for instance in self._instances.get(service, ()) if instance.is_available]

    @cached_property
    def _endpoints(self) -> dict[str, list[Endpoint]]:
        found: dict[str, list[Endpoint]] = {}
        for member in sorted(self.advertisements):
            for endpoint in self.endpoints_of(member):
                found.setdefault(endpoint.instance.service, []).append(endpoint)
        return found

    def endpoint_names(self) -> list[str]:
        """Returns the names of the services that have an endpoint, in order."""
        return sorted(self._endpoints)

    def endpoints(self, service: str) -> list[Endpoint]:
        """Returns all endpoints of a service, whatever their health, ordered by member and then by ID."""
        return list(self._endpoints.get(service, ()))

    def available_endpoints(self, service: str) -> list[Endpoint]:
        """Returns the endpoints of a service that should get requests."""
        return [endpoint for endpoint in self._endpoints.get(service, ()) if endpoint.is_available]

    def endpoints_of(self, member: MemberId) -> list[Endpoint]:
        """Returns the endpoints of a member, ordered by ID."""
        return records_of(self, member).endpoints(member)


@dataclass(frozen=True)
class CatalogUpdate:
    """The entries of the `CATALOG` and `INSTANCES` messages that belong to one view message."""

    advertisements: Mapping[MemberId, Advertisement] = field(default_factory=dict)
    registrations: Mapping[MemberId, Registration] = field(default_factory=dict)

    def apply(self, catalog: Catalog) -> Catalog:
        """Returns `catalog` with these entries. A whole view starts from the empty catalog."""
        advertisements, records = dict(catalog.advertisements), dict(catalog._records)
        for member in {**self.advertisements, **self.registrations}:
            old = records_of(catalog, member)
            new = MemberRecords(
                self.advertisements.get(member, old.advertised), self.registrations.get(member, old.registered)
            )
            advertisements[member] = new.advertisement(member)
            if new.registered.sequence:
                records[member] = new
        return Catalog(catalog.epoch, advertisements, records)


def records_of(catalog: Catalog, member: MemberId) -> MemberRecords:
    return catalog._records.get(member) or MemberRecords(catalog.advertisements.get(member, Advertisement()))


def restrict(catalog: Catalog, view: View) -> Catalog:
    """Returns the catalog at the epoch of `view`, without the members that the view lacks."""
    return Catalog(
        view.epoch,
        {member: it for member, it in catalog.advertisements.items() if member in view},
        {member: it for member, it in catalog._records.items() if member in view},
    )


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
