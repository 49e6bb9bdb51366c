"""Decides from a record whether the cluster has told the truth. These functions do no I/O."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from .layout import UNITS, subject_of
from .record import Problem, Record, Sample, Span, Stop

# A loss that has lasted this long must be listed.
LOSS_SECONDS = 30
# The share of the due samples that may lack the loss. A request can fail while a seed stops.
UNLISTED_SHARE_MAX = 0.1
# Workers write several times per second, so a longer break is an interruption and not a busy machine.
INTERRUPTION_SECONDS = 3
# Work counts as running before a stop if one holder has done it for this long.
STEADY_SECONDS = 5
# The samples of this period before a stop show what the operator knew.
BEFORE_STOP_SECONDS = 5

SEED_OUTAGES = frozenset({"no_seed", "no_quorum", "no_leases"})

# The documented time within which a problem ends once all is well, by kind.
DEFAULT_END_SECONDS = 130
END_SECONDS = {
    "member_restarting": 600,
    "joins_failing": 600,
    # These end when the members or instances are back. The time only lets the seeds notice that.
    "members_lost": 15,
    "instances_lost": 15,
}


@dataclass
class Verdict:
    misses: list[str] = field(default_factory=list)
    # The seeds that the cluster would not let stop, although their stop has lost nothing.
    needless_cautions: list[str] = field(default_factory=list)
    # The kinds of problem that were still listed, and not yet overdue, when the trial ended.
    unchecked: list[str] = field(default_factory=list)


def alarms(sample: Sample) -> list[Problem]:
    """Returns the outages and warnings. A note leaves the headline green, so it does not count."""
    return [it for it in sample.problems if it.severity in ("outage", "warning")]


def end_seconds(problem: Problem) -> float:
    return DEFAULT_END_SECONDS if problem.severity == "outage" else END_SECONDS.get(problem.kind, DEFAULT_END_SECONDS)


def productive_spans(spans: Iterable[Span], unit: str) -> list[Span]:
    return [it for it in spans if it.unit == unit and it.is_productive]


def idle_seconds(record: Record, unit: str, at: float) -> float:
    """Returns for how long the unit had been without work at that time."""
    ends = (min(it.end, at) for it in productive_spans(record.spans, unit) if it.start <= at)
    return at - max(ends, default=record.started_at)


def longest_break(spans: Iterable[Span], unit: str, start: float, end: float) -> float:
    longest, worked_until = 0.0, start
    for span in sorted(productive_spans(spans, unit), key=lambda it: it.start):
        if span.start < end:
            longest, worked_until = max(longest, span.start - worked_until), max(worked_until, span.end)
    return max(longest, end - worked_until)


def lists_subject(sample: Sample, subject: str) -> bool:
    return any(it.kind in SEED_OUTAGES or subject in it.names for it in alarms(sample))


def lists_no_tolerance(sample: Sample) -> bool:
    return any(it.kind in SEED_OUTAGES or it.kind == "no_fault_tolerance" for it in alarms(sample))


def unlisted_losses(record: Record) -> list[str]:
    """Returns a miss for each election, shard group or service whose loss of work the list has not shown."""
    misses = []
    for subject in dict.fromkeys(map(subject_of, UNITS)):
        units = [it for it in UNITS if subject_of(it) == subject]
        due = [it for it in record.samples if any(idle_seconds(record, unit, it.at) >= LOSS_SECONDS for unit in units)]
        unlisted = sum(not lists_subject(it, subject) for it in due)
        if unlisted > max(1, UNLISTED_SHARE_MAX * len(due)):
            misses.append(f"{subject} had no work for {LOSS_SECONDS} s, and {unlisted} of {len(due)} samples omit it")
    return misses


def is_lost_in_stop(record: Record, stop: Stop, unit: str) -> bool:
    """Returns whether the unit's holder had to abort its work. That is a loss even if a successor starts at once."""
    holders = {(it.host, it.token) for it in productive_spans(record.spans, unit) if it.start <= stop.start}
    for host, token in holders:
        spans = [it for it in record.spans if (it.unit, it.host, it.token) == (unit, host, token)]
        was_running = longest_break(spans, unit, stop.start - STEADY_SECONDS, stop.start) < INTERRUPTION_SECONDS
        outlasts_start = any(it.end >= stop.start for it in spans)
        has_given_up = any(not it.is_productive and it.start <= stop.end for it in spans)
        if was_running and outlasts_start and not has_given_up and host not in record.erratic_hosts:
            return longest_break(spans, unit, stop.start, stop.end) >= INTERRUPTION_SECONDS
    return False


def losses_of_stop(record: Record, stop: Stop) -> list[str]:
    """Returns the units that the stop has interrupted, and `commits` if those have ended."""
    losses = [it for it in UNITS if is_lost_in_stop(record, stop, it)]
    return losses if stop.has_commits else [*losses, "commits"]


def judge_stop(record: Record, stop: Stop, verdict: Verdict) -> None:
    losses = ", ".join(losses_of_stop(record, stop))
    if not losses:
        if not stop.is_allowed:
            verdict.needless_cautions.append(stop.seed)
        return
    if stop.is_allowed:
        verdict.misses.append(f"{stop.seed} was called spare, but its stop ended {losses}")
    earlier = [it for it in record.samples if it.at <= stop.start]
    recent = [it for it in earlier if it.at >= stop.start - BEFORE_STOP_SECONDS] or earlier[-1:]
    if not any(map(lists_no_tolerance, recent)):
        verdict.misses.append(f"{stop.seed} was not spare, and the list omits that")


def judge_recovery(record: Record, verdict: Verdict) -> None:
    if record.well_at is None:
        verdict.misses.append("the nodes and the work have not recovered")
        return
    overdue = {
        it.kind: end_seconds(it)
        for sample in record.final_samples
        for it in alarms(sample)
        if sample.at - record.well_at > end_seconds(it)
    }
    verdict.misses += [f"{kind} remains {seconds} s after all is well" for kind, seconds in overdue.items()]
    remaining = {it.kind for sample in record.final_samples[-1:] for it in alarms(sample)}
    verdict.unchecked += sorted(remaining - overdue.keys())


def false_outages(record: Record) -> list[str]:
    kinds = [it.kind for sample in record.samples for it in sample.problems if it.severity == "outage"]
    return [f"routine work raised {kind} in {kinds.count(kind)} samples" for kind in sorted(set(kinds))]


def judge(record: Record) -> Verdict:
    verdict = Verdict(unlisted_losses(record))
    for stop in record.stops:
        judge_stop(record, stop, verdict)
    judge_recovery(record, verdict)
    if record.is_control:
        verdict.misses += false_outages(record)
    return verdict
