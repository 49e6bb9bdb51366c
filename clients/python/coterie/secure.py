"""Keys, TLS and message signatures for members of secure clusters. Requires the `cryptography` package.

`coterie.join` sets all of this up when the seed list has keys, so most programs do not import this module.
`Authenticator` holds a member's key and the seeds' public keys. It opens TLS connections, and signs and verifies
messages. `coterie.closed` is the former name of this module, and `Guard` is the former name of `Authenticator`.
"""

from .closed import SAID, Guard, counted, key_in, life, said

Authenticator = Guard

__all__ = ["SAID", "Authenticator", "Guard", "counted", "key_in", "life", "said"]
