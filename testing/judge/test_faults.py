"""Tests the draws of faults."""

import random
import unittest

from .faults import KINDS, draw, draw_pair, format_draw


class Draws(unittest.TestCase):
    def test_every_kind_names_its_hosts(self) -> None:
        for name in KINDS:
            (fault,) = draw(name, random.Random(1))
            self.assertTrue(all(it in fault.describe() for it in fault.hosts), name)

    def test_number_and_printed_text_repeat_a_pair(self) -> None:
        for number in range(200):
            pair = draw_pair(random.Random(number))
            self.assertEqual(draw_pair(random.Random(number)), pair)
            self.assertEqual(draw(format_draw(pair), random.Random(0)), pair)

    def test_fault_that_needs_a_quorum_starts_first(self) -> None:
        self.assertEqual(draw("two-seeds-kill+token-revoked", random.Random(1))[0].name, "token-revoked")

    def test_invalid_draw_is_rejected(self) -> None:
        for text in ("flood", "seed-kill:worker-1", "seed-kill:seed-1:seed-2", "two-seeds-kill+seeds-cut-apart"):
            with self.assertRaises(ValueError):
                draw(text, random.Random(1))
