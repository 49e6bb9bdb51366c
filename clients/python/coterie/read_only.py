"""A mapping that the client shares with the program."""

from __future__ import annotations

from typing import NoReturn


class ReadOnlyDict(dict[str, str]):
    """A `dict` that rejects changes. A mapping proxy would keep programs from pickling or copying its owner."""

    def _reject(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("tags and metadata are read-only; copy them with `dict`")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _reject

    def __reduce__(self) -> tuple[type[ReadOnlyDict], tuple[dict[str, str]]]:
        return type(self), (dict(self),)
