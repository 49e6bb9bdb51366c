"""Coterie and a real Consul get the same requests. Only the differences in `differences.py` may occur."""

import concurrent.futures
import unittest

from consul_clusters import Consul, Coterie
from differences import ABSENT, INTENDED, Difference
from programs import Programs
from scenario import observe


def differing_fields(ours, theirs, path=""):
    """Yields the path and both values of each field that differs."""
    if isinstance(ours, dict) and isinstance(theirs, dict):
        for key in sorted(ours.keys() | theirs.keys()):
            yield from differing_fields(ours.get(key, ABSENT), theirs.get(key, ABSENT), f"{path}.{key}".lstrip("."))
    elif ours != theirs or type(ours) is not type(theirs):
        yield path, ours, theirs


def problems(ours, theirs, intended):
    """Returns a line for each difference that is not listed, and for each listed one that does not occur."""
    assert ours.keys() == theirs.keys()
    lines, unused = [], list(intended)
    for case in ours:
        fields = list(differing_fields(ours[case], theirs[case]))
        # If the statuses differ, so does the rest.
        for field, our_value, their_value in [each for each in fields if each[0] == "status"] or fields:
            match = next((each for each in intended if each.matches(case, field, our_value)), None)
            if match is None:
                lines.append(f"{case}: {field} is {our_value!r:.200}, but in Consul {their_value!r:.200}")
            elif match in unused:
                unused.remove(match)
    return lines + [f"no longer occurs: {each}" for each in unused]


def run(system):
    with Programs() as programs:
        try:
            return observe(system(programs))
        except AssertionError as error:
            raise AssertionError(f"{system.__name__}: {error}{programs.log_tails()}") from error


class Differential(unittest.TestCase):
    def test_only_intended_differences_occur(self):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            ours, theirs = pool.map(run, (Coterie, Consul))
        if lines := problems(ours, theirs, INTENDED):
            self.fail("\n".join(["", *lines]))

    def test_comparison_reports_unlisted_and_stale_differences(self):
        def case(port):
            return {"GET a": {"status": 200, "body": {"Port": port}}}

        listed = [Difference("GET *", "body.Port", 81, "a reason")]
        self.assertEqual(problems(case(81), case(80), listed), [])
        self.assertEqual(problems(case(81), case(80), []), ["GET a: body.Port is 81, but in Consul 80"])
        self.assertEqual(problems(case(80), case(80), listed), [f"no longer occurs: {listed[0]}"])
        self.assertEqual(len(problems(case(82), case(80), listed)), 2)
