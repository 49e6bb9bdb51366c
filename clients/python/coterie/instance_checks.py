"""Validates a member's instances by the seeds' rules. A seed ignores an invalid record without an answer."""

from __future__ import annotations

import re
from collections.abc import Collection

from . import signing
from .instances import HEALTH_VALUES, ServiceInstance, parse_ip
from .options import check_service_name

ID_BYTES_MAX = 255

INSTANCE_BYTES_MAX = 8 << 10
"""The maximum size of one instance with its tags and metadata, as its member signs it."""

INSTANCES_MAX = 128
"""The maximum number of one member's instances."""

MEMBER_BYTES_MAX = 64 << 10
"""The maximum size of one member's instances."""

_HOST_NAME_BYTES_MAX = 253
_LABEL = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_-]{0,62}")
_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f]")
_SURROGATE = re.compile("[\ud800-\udfff]")


def check_instance(instance: ServiceInstance) -> None:
    """Checks each field, and the size."""
    if not isinstance(instance, ServiceInstance):
        raise TypeError(f'invalid instance {instance!r}: pass one such as `coterie.ServiceInstance("web", 8080)`')
    check_service_name(instance.service)
    _check_texts(instance)
    if not 1 <= len(instance.id.encode()) <= ID_BYTES_MAX or _CONTROL.search(instance.id):
        raise ValueError(
            f"an instance of {instance.service} has an invalid ID: use 1 to {ID_BYTES_MAX} bytes without control "
            "characters"
        )
    if problem := _find_problem(instance):
        raise ValueError(f"instance {instance.id!r} has {problem}")
    if (size := len(signing.instance(instance))) > INSTANCE_BYTES_MAX:
        raise ValueError(
            f"instance {instance.id!r} takes {size} bytes with its tags and metadata; the limit is {INSTANCE_BYTES_MAX}"
        )


def check_limits(sizes: Collection[int]) -> None:
    """Checks the limits of one member, whose instances have these sizes."""
    if len(sizes) > INSTANCES_MAX:
        raise ValueError(f"a member can register at most {INSTANCES_MAX} instances")
    if (size := sum(sizes)) > MEMBER_BYTES_MAX:
        raise ValueError(f"the member's instances would take {size} bytes; the limit is {MEMBER_BYTES_MAX}")


def _check_texts(instance: ServiceInstance) -> None:
    texts: list[tuple[str, object]] = [("ID", instance.id), *(("tag", tag) for tag in instance.tags)]
    if instance.address is not None:
        texts.append(("address", instance.address))
    for key, value in instance.metadata.items():
        texts += [("metadata key", key), ("metadata value", value)]
    for what, text in texts:
        if not isinstance(text, str):
            raise TypeError(f"an instance of {instance.service} has the {what} {text!r}; convert it with `str`")
        if _SURROGATE.search(text):
            raise ValueError(f"an instance of {instance.service} has the {what} {text!r}, which is not valid Unicode")


def _find_problem(instance: ServiceInstance) -> str | None:
    if type(instance.port) is not int or not 0 <= instance.port <= 65535:
        return f"the port {instance.port!r}: pass an integer from 1 to 65535, or 0 for none"
    if instance.address is not None and not _is_host(instance.address):
        return (
            f"the address {instance.address!r}: use the IP address or host name that clients connect to, without a port"
        )
    if type(instance.weight) is not int or not 1 <= instance.weight <= 65535:
        return f"the weight {instance.weight!r}: pass an integer from 1 to 65535"
    if instance.health not in HEALTH_VALUES:
        return f'the health {instance.health!r}: pass "healthy", "degraded" or "unhealthy"'
    for tag in instance.tags:
        if _CONTROL.search(tag):
            return f"a control character in the tag {tag!r}"
    for key in instance.metadata:
        if not key or _CONTROL.search(key):
            return f"the metadata key {key!r}: a key must not be empty or contain a control character"
    return None


def _is_host(text: str) -> bool:
    """Returns whether `text` is a host name, or an IP address that names one host."""
    if (ip := parse_ip(text)) is not None:
        return int(getattr(ip, "ipv4_mapped", None) or ip) != 0
    name = text.removesuffix(".")
    # A name such as 10.0.0.256 is a mistyped IP address. A single label of digits may be a container's ID.
    is_numeric = "." in name and name.replace(".", "").isdigit()
    return len(name) <= _HOST_NAME_BYTES_MAX and all(map(_LABEL.fullmatch, name.split("."))) and not is_numeric
