"""The line that describes a trial."""

from .layout import IPS, UNITS
from .record import Record
from .verdicts import Verdict, alarms, longest_break, losses_of_stop

# The default failure timeout. A longer stall causes faults of its own.
STALL_SECONDS = 0.8


def describe(record: Record, verdict: Verdict) -> str:
    # The stops of seeds raise problems of their own, so these facts cover only the time before them.
    end = record.stops[0].start if record.stops else record.healed_at
    longest = max(longest_break(record.spans, unit, record.started_at, end) for unit in UNITS)
    problems = [it for sample in record.samples if sample.at < end for it in alarms(sample)]
    named = {name.partition(":")[0] for it in problems for name in it.names}
    lists = {
        "listed": sorted({it.kind for it in problems}),
        "named": [host for host, ip in IPS.items() if named & {host, f"{host}-app", ip}],
        "not spare": [it.seed for it in record.stops if losses_of_stop(record, it)],
        "needless caution": verdict.needless_cautions,
        "end unchecked": verdict.unchecked,
    }
    facts = [f"longest break {longest:.0f} s", *(f"{name}: {' '.join(it)}" for name, it in lists.items() if it)]
    if record.stall_seconds >= STALL_SECONDS:
        facts.append(f"the machine was overloaded, with a stall of {record.stall_seconds:.1f} s")
    return "; ".join([*verdict.misses, f"[{'; '.join(facts + record.effects)}]"])
