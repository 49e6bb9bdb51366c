"""The services that the members advertise, and the instances that they register."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, lru_cache
from operator import attrgetter

from . import wire
from .instance_changes import MemberChanges
from .instances import Endpoint, Health, Registration, ServiceInstance, parse_ip, with_reason
from .steps import Steps
from .view import MemberId, View

_MEMBER_ORDER = attrgetter("address", "incarnation")
"""The order of `MemberId` as a key, which sorts much faster."""


@dataclass(frozen=True)
class Service:
    """One service of one member."""

    port: int
    is_healthy: bool


_shared_service = lru_cache(maxsize=1_024)(Service)
"""Most members use the same ports. Fewer objects shorten the pauses of the garbage collector."""


@dataclass(frozen=True)
class Advertisement:
    """The complete service state of one member."""

    services: Mapping[str, Service] = field(default_factory=dict)
    is_draining: bool = False
    sequence: int = field(default=0, compare=False)
    """The number of the member's update that set this state."""
    _reasons: Mapping[str, str] | None = field(default=None, compare=False, repr=False)
    """Why services are unhealthy, by name."""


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

    def endpoints(self, member: MemberId, only: str | None = None) -> list[Endpoint]:
        """Returns the endpoints of all services, or `only` of one."""
        instances = {key: it for key, it in self.registered.instances.items() if only in (None, it.service)}
        for name, service in self._plain_services().items():
            if only in (None, name):
                health: Health = "healthy" if service.is_healthy else "unhealthy"
                reason = (self.advertised._reasons or {}).get(name)
                instances[name] = with_reason(ServiceInstance(name, service.port, health=health), reason)
        return [Endpoint(member, instances[key], self.advertised.is_draining) for key in sorted(instances)]

    def advertisement(self, member: MemberId) -> Advertisement:
        """Returns the advertisement with the instances that it can express, as a session of version 4 gets it.

        An advertisement has one port per service, at the member's own address. The first available instance takes it.
        """
        if not self.registered.instances:
            return self.advertised
        services, own_ip = self._plain_services(), parse_ip(wire.split(member.address)[0])
        for instance in self.registered.instances.values():
            is_label = "_" not in instance.service and "." not in instance.service
            if is_label and instance.port and (instance.address is None or parse_ip(instance.address) == own_ip):
                shown = services.get(instance.service)
                if shown is None or (instance.is_available and not shown.is_healthy):
                    services[instance.service] = _shared_service(instance.port, instance.is_available)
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
        for member in sorted(self.advertisements, key=_MEMBER_ORDER):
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
    def _providers(self) -> dict[str, list[MemberId]]:
        """The members that have an endpoint of each service."""
        found: dict[str, list[MemberId]] = {}
        for member, advertisement in self.advertisements.items():
            names = set(advertisement.services)
            if (records := self._records.get(member)) is not None:
                names.update(it.service for it in records.registered.instances.values())
            for name in names:
                found.setdefault(name, []).append(member)
        return found

    @cached_property
    def _endpoints(self) -> dict[str, list[Endpoint]]:
        """The services that the program has looked up. Listing all of a large catalog would stall the event loop."""
        return {}

    def endpoint_names(self) -> list[str]:
        """Returns the names of the services that have an endpoint, in order."""
        return sorted(self._providers)

    def endpoints(self, service: str) -> list[Endpoint]:
        """Returns all endpoints of a service, whatever their health, ordered by member and then by ID."""
        if service not in self._endpoints and service in self._providers:
            members = sorted(self._providers[service], key=_MEMBER_ORDER)
            self._endpoints[service] = [
                found for it in members for found in records_of(self, it).endpoints(it, service)
            ]
        return list(self._endpoints.get(service, ()))

    def available_endpoints(self, service: str) -> list[Endpoint]:
        """Returns the endpoints of a service that should get requests."""
        return [endpoint for endpoint in self.endpoints(service) if endpoint.is_available]

    def endpoints_of(self, member: MemberId) -> list[Endpoint]:
        """Returns the endpoints of a member, ordered by ID."""
        return records_of(self, member).endpoints(member)


@dataclass(frozen=True)
class CatalogUpdate:
    """The entries of the `CATALOG`, `INSTANCES` and `INSTANCE_CHANGES` messages that belong to one view message."""

    advertisements: Mapping[MemberId, Advertisement] = field(default_factory=dict)
    registrations: Mapping[MemberId, Registration] = field(default_factory=dict)
    changes: Sequence[MemberChanges] = ()
    """They take effect only through `expand`."""

    def expand(self, catalog: Catalog) -> Steps[CatalogUpdate | None]:
        """Turns the changes into whole records. Returns None if one does not apply to its record in `catalog`."""
        registrations = dict(self.registrations)
        for entry in self.changes:
            yield
            if (record := entry.expand(records_of(catalog, entry.member).registered)) is None:
                return None
            registrations[entry.member] = record
        return CatalogUpdate(self.advertisements, registrations)

    def apply(self, catalog: Catalog) -> Steps[Catalog]:
        """Returns `catalog` with these entries. A whole view starts from the empty catalog."""
        if not self.advertisements and not self.registrations:
            return catalog
        advertisements, records = dict(catalog.advertisements), dict(catalog._records)
        for member in {**self.advertisements, **self.registrations}:
            yield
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
    current = view.members.get
    gone = [
        it for it in catalog.advertisements if not (now := current(it.address)) or now.incarnation != it.incarnation
    ]
    if not gone:
        return replace(catalog, epoch=view.epoch)
    advertisements, records = dict(catalog.advertisements), dict(catalog._records)
    for member in gone:
        del advertisements[member]
        records.pop(member, None)
    return Catalog(view.epoch, advertisements, records)


def parse_advertisement(entry: wire.Json) -> tuple[MemberId, Advertisement]:
    """Parses an entry of a `CATALOG` message."""
    services = {name: _shared_service(int(it["port"]), bool(it["healthy"])) for name, it in entry["services"].items()}
    member = MemberId(wire.at(entry), int(entry["incarnation"]))
    reasons = {name: wire.text(it) for name, it in (entry.get("reasons") or {}).items()}
    return member, Advertisement(services, bool(entry["draining"]), int(entry["sequence"]), reasons or None)
