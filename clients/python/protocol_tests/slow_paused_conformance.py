"""Repeats the conformance cases with a pause after every step of a push. `.ci/full python` runs it."""

from unittest import mock

import test_conformance


class PausedConformanceTest(test_conformance.ConformanceTest):
    def setUp(self):
        super().setUp()
        patch = mock.patch("coterie.steps.SLICE_TIME", 0)
        patch.start()
        self.addCleanup(patch.stop)
