"""Makes this program a member of a Coterie cluster. `coterie.aio` has the same API for `asyncio`."""

import importlib
from typing import TYPE_CHECKING

from ._blocking import (
    Candidacy,
    Election,
    Leadership,
    Member,
    Messages,
    OwnerChanges,
    Shard,
    ShardEvents,
    ShardGroup,
    join,
)
from ._catalog import Catalog, Endpoint, Health, ServiceInstance
from ._errors import DeadlineError, ForkedError, LeftError, RejectedError, UnsupportedError
from ._options import read_seeds
from ._shards import Assignment, ShardOwners, Shards
from ._values import Leader, MemberId, Message, Missed, Program, ShardEvent, ShardOwner
from ._view import Change, View

__all__ = [
    "Assignment",
    "Candidacy",
    "Catalog",
    "Change",
    "DeadlineError",
    "Election",
    "Endpoint",
    "ForkedError",
    "Health",
    "Leader",
    "Leadership",
    "LeftError",
    "Member",
    "MemberId",
    "Message",
    "Messages",
    "Missed",
    "OwnerChanges",
    "Program",
    "RejectedError",
    "ServiceInstance",
    "Shard",
    "ShardEvent",
    "ShardEvents",
    "ShardGroup",
    "ShardOwner",
    "ShardOwners",
    "Shards",
    "UnsupportedError",
    "View",
    "join",
    "read_seeds",
]

if TYPE_CHECKING:
    from . import aio as aio
else:

    def __getattr__(name: str) -> object:
        # Importing `asyncio` takes longer than importing this package.
        if name == "aio":
            return importlib.import_module(".aio", __name__)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
