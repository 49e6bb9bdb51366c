"""The client reads a seed list as the nodes do."""

import json
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "clients/python"))

import coterie  # noqa: E402
from coterie import wire  # noqa: E402

CASES = json.loads((ROOT / "common/tests/seed_lists.json").read_text())


class SeedListTest(unittest.TestCase):
    def test_saved_lists_give_the_seeds_of_the_nodes(self):
        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory) / "list"
            for text, inline in CASES["accepted"]:
                entries = [entry.rpartition("@") for entry in inline.split()]
                expected = [(address, key or None) for key, _, address in entries]
                self.assertEqual(list(wire.seeds([inline]).items()), expected)
                for mark, encoding in (("", "utf-8"), ("\ufeff", "utf-8"), ("", "utf-16"), ("\ufeff", "utf-16-be")):
                    with self.subTest(text=text, encoding=encoding):
                        file.write_bytes((mark + text).encode(encoding))
                        self.assertEqual(list(wire.seeds(coterie.read_seeds(file)).items()), expected)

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

    def test_code_page_is_read_only_in_ignored_text(self):
        with tempfile.TemporaryDirectory() as directory:
            file = Path(directory) / "list"
            file.write_bytes(b"Seeds in Z\xfcrich\r\na,1 # S\xfcd\r\n")
            self.assertEqual(list(wire.seeds(coterie.read_seeds(file))), ["a:1"])
            for content, cause in ((b"a,\xa01", "save it as UTF-8"), (b"a\0,\x001\0", "without a byte order mark")):
                file.write_bytes(content)
                with self.assertRaisesRegex(ValueError, cause):
                    wire.seeds(coterie.read_seeds(file))

    def test_deep_nesting_is_rejected(self):
        # The shallower ones may pass the JSON decoder, and fail while the error is formatted.
        for depth in (400, 3000, 200_000):
            for text in ("[" * depth, "[[" + '{"a":' * depth + "1" + "}" * depth + "]]"):
                with self.subTest(depth=depth), self.assertRaises(ValueError):
                    wire.seeds([text])
        with self.assertRaisesRegex(ValueError, "nested too deeply"):
            wire.seeds(["[" * 200_000])

    def test_oversized_cell_after_announced_separator_is_rejected(self):
        with self.assertRaisesRegex(ValueError, "line 2:"):
            wire.seeds(["sep=;", "a" * 200_000 + ";1"])

    def test_invalid_row_after_nul_separator_is_rejected(self):
        with self.assertRaisesRegex(ValueError, "line 2:"):
            wire.seeds(["sep=\0", "a"])

    def test_entries_may_mix_formats(self):
        self.assertEqual(list(wire.seeds(["a:1", "b,2\n", "", "# c,3"])), ["a:1", "b:2"])

    def test_columns_after_the_key_are_ignored(self):
        key = "ab" * 32
        self.assertEqual(wire.seeds([f"a,1,{key},north,top"]), {"a:1": key})
        self.assertEqual(wire.seeds(["a,1,,north", 'b,2,,19" rack']), {"a:1": None, "b:2": None})
