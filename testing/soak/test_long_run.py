"""Tests how a run treats samples that fail."""

import unittest
from unittest import mock

from long_run import FAILED_SAMPLES_MAX, EarlyEnd, Run


class FailedSampleTest(unittest.TestCase):
    def check_first_sample(self, errors: list[Exception]) -> None:
        """Checks that a run without load yields a sample, if its sampler first raises those errors."""
        sample = mock.Mock(seconds=-1)
        with (
            mock.patch("long_run.Sampler.take", side_effect=[*errors, sample]),
            mock.patch("long_run.Pacer") as pacer,
            mock.patch("long_run.SAMPLE_INTERVAL", 0),
            mock.patch("builtins.print"),
        ):
            pacer.return_value.__enter__.return_value.slowest.return_value.next_start = 0
            pacer.return_value.__exit__.return_value = False
            self.assertIs(next(Run(mock.Mock(all=[]), timeout=3_600).samples(600)), sample)

    def test_transient_error_is_skipped(self) -> None:
        self.check_first_sample([OSError("no list of tables")] * (FAILED_SAMPLES_MAX - 1))

    def test_unreadable_store_ends_the_run(self) -> None:
        for error in (OSError("no list of tables"), ValueError("not a redb file")):
            with self.assertRaisesRegex(EarlyEnd, "samples in a row have failed"):
                self.check_first_sample([error] * FAILED_SAMPLES_MAX)
