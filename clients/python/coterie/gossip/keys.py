"""The run IDs of the members and of those that departed recently. A run ID identifies the key of its member."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping

from ..view import MemberId

FORMER_MEMBERS_KEPT = 1_024
"""The number of departed members whose first message can still be verified."""

Sign = Callable[[bytes], str]
"""Returns this member's proof of some bytes."""

Verify = Callable[[str, str, bytes], int | None]
"""Takes a proof, an address and the signed bytes. Returns the signer's run ID, or None if the proof is invalid."""


class Keys:
    def __init__(self) -> None:
        self.epoch = 0
        self.members: Mapping[str, tuple[int, int]] = {}
        """The incarnation and the run ID of each member of the view, by address."""
        self._former: OrderedDict[MemberId, int] = OrderedDict()

    def handle_view(self, epoch: int, members: Mapping[str, tuple[int, int]]) -> None:
        for address, before in self.members.items():
            if members.get(address) != before:
                self.remember(MemberId(address, before[0]), before[1])
        self.epoch, self.members = epoch, members

    def remember(self, departed: MemberId, run_id: int) -> None:
        self._former[departed] = run_id
        if len(self._former) > FORMER_MEMBERS_KEPT:
            self._former.popitem(last=False)

    def is_member(self, member: MemberId) -> bool:
        return member.address in self.members and self.members[member.address][0] == member.incarnation

    def run_id_at(self, address: str) -> int | None:
        return self.members[address][1] if address in self.members else None

    def run_id_of(self, member: MemberId) -> int | None:
        return self.run_id_at(member.address) if self.is_member(member) else self._former.get(member)
