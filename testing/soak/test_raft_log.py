"""Tests the count of log entries on released stores. redb's own reader gave the expected numbers."""

import tempfile
import unittest
from pathlib import Path

from processes import ROOT
from raft_log import entries

STORES = ROOT / "seed/tests/stored"


class EntriesTest(unittest.TestCase):
    def test_released_stores(self) -> None:
        self.assertEqual([entries(STORES / f"format-{number}.redb") for number in (5, 10, 11)], [7, 9, 7])

    def test_other_content_is_an_error(self) -> None:
        store = (STORES / "format-11.redb").read_bytes()
        cases = ((b"", ValueError), (store[:4096], OSError), (store.replace(b"logmeta", b"keymeta"), OSError))
        for content, error in cases:
            with tempfile.NamedTemporaryFile() as file, self.assertRaises(error):
                Path(file.name).write_bytes(content)
                entries(Path(file.name))
