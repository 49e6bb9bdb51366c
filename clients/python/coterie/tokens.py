"""Recognises a scoped or read-only token. The seeds read and enforce the rest of it."""

from __future__ import annotations

RESTRICTED_VERSION = 5
"""The first version whose seeds can decode a restricted token."""

RENEWAL_VERSION = 7
"""The first version of a session on which a member can present a new token."""

_IS_RESTRICTED = 1 << 32
"""The bit of the token's third number, its uses, that announces a restriction."""

_NUMBER_BYTES = {0xFB: 2, 0xFC: 4, 0xFD: 8}
"""The number of bytes that follow each first byte of a long number."""


def is_restricted(token: str | None) -> bool:
    """Returns whether `token` is scoped or read-only. A malformed token is left for the seeds to reject."""
    try:
        rest = bytes.fromhex(token or "")
        for _ in range(3):
            size = _NUMBER_BYTES.get(rest[0], 0)
            number, rest = int.from_bytes(rest[1 : 1 + size], "little"), rest[1 + size :]
    except (IndexError, ValueError):
        return False
    return _IS_RESTRICTED <= number < 2 * _IS_RESTRICTED
