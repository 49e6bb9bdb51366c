"""The client reads a seed list as the nodes do."""

import json
import sys
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "clients/python"))

from coterie import wire  # noqa: E402

CASES = json.loads((ROOT / "common/tests/seed_lists.json").read_text())


class SeedListTest(unittest.TestCase):
    def test_ambiguous_lists_are_rejected(self):
        for text, line, cause in CASES["rejected"]:
            with self.subTest(text=text):
                if cause == "lists no seeds":
                    self.assertEqual(wire.seeds([text]), {})
                    continue
                with self.assertRaises(ValueError) as raised:
                    wire.seeds([text])
                self.assertIn(cause, str(raised.exception))
                if not text.startswith(("{", '["', "[{", "#")):
                    self.assertIn(f"line {line}:", str(raised.exception))

    def test_oversized_cell_after_announced_separator_is_rejected(self):
        with self.assertRaisesRegex(ValueError, "line 2:"):
            wire.seeds(["sep=;", "a" * 200_000 + ";1"])

    def test_invalid_row_after_nul_separator_is_rejected(self):
        with self.assertRaisesRegex(ValueError, "line 2:"):
            wire.seeds(["sep=\0", "a"])
