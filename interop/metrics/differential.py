"""Compares the results of random queries over random series with those of Prometheus 2.42.

Diwan implements the PromQL of Prometheus 3. The generator avoids these differences between the two versions:

1. Ranges and the lookback window exclude their left end since 3.0. Every range here has a fraction of a second that no
   sample and no step has, and the lookback of Prometheus is one millisecond shorter.
2. `rate` and `increase` limit their extrapolation to half an interval before they limit it to the counter's zero. In
   2.42 the order is reversed. `depends_on_version` finds the counters for which the order matters.
3. Sums and averages are compensated, so their last digits differ. Discontinuous operations get only exact operands.
4. `stddev`, `stdvar`, `avg` and `quantile` have changed for NaN and infinities. They get only finite operands.
5. Series that differ only in their name are merged if the name is dropped and they do not overlap in time. In 2.42 this
   is an error. Each metric here has its own value of the label `kind`.
6. An ambiguous match is an error even if a comparison filters out its series. In 2.42 it is not. The left side of a
   filtering comparison here is never ambiguous.
7. 2.42 lacks `first_over_time`, `histogram_fraction` for classic histograms, and arithmetic in durations. Its
   `holt_winters` is experimental in 3.0.

It also avoids these bugs of 2.42:

1. `predict_linear` moves its range with each step, although the range has `@`.
2. `count_values by` with three labels loses one of them after the first step.
3. A subquery whose range contains no step returns a sample if its expression does not depend on the time.
4. `timestamp` can miss the sample of a selector that has both `offset` and `@`.
5. A subquery is evaluated up to the end of the query's range. If that is after the last step, the query can fail because
   of samples that no step uses.
6. A subquery with an offset shifts an `@` inside it, if the subquery's first step is the start of the query.
"""

import itertools
import json
import math
import random
import re
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from servers import IS_LONG, SEED, Labels, Node, Prometheus, Sample, Store, encode_samples, encode_series, passed

QUERIES = 15_000 if IS_LONG else 500
START_S, DURATION_S, INTERVAL_S = (int(time.time()) // 3600 - 2) * 3600, 2400, 15
RANGES_S = [10, 20, 45, 60, 120, 300]
BOUNDS = ["0.1", "0.5", "1", "2.5", "+Inf"]
chance = random.Random(SEED)


def scrapes() -> list[tuple[int, bool]]:
    """Returns the times of a series, and whether each is a stale marker. Some gaps are longer than the lookback."""
    second, jitter_ms, times = chance.choice([0, 5, 7, 400]), chance.choice([0, 250]), []
    while second < DURATION_S:
        is_stale = chance.random() < 0.02
        times.append(((START_S + second) * 1000 + chance.randint(0, jitter_ms), is_stale))
        second += INTERVAL_S * (chance.choice([1, 2, 5, 20, 25]) if is_stale or chance.random() < 0.02 else 1)
    return times


def depends_on_version(samples: list[Sample]) -> bool:
    """Returns true if some range starts with a gap, and the counter's zero is about one interval before its first sample."""
    points = [(at, value) for at, value in samples if value is not None]
    for index, (first_ms, first) in enumerate(points):
        gap_ms, change = first_ms - points[index - 1][0] if index else math.inf, 0.0
        for count, ((_, previous), (at, value)) in enumerate(itertools.pairwise(points[index : index + RANGES_S[-1] // INTERVAL_S + 2]), 1):
            change += value - previous if value >= previous else value
            if change > 0 and gap_ms >= 1.09 * (at - first_ms) / count and 0.49 < count * first / change < 1.11:
                return True
    return False


def counters(count: int) -> list[list[Sample]]:
    """Returns counters that are scraped and reset together. Each grows faster than the previous one, as buckets do."""
    while True:
        values, series = [chance.choice([0, 1000]) * (index + 1) for index in range(count)], [[] for _ in range(count)]
        for at, is_stale in scrapes():
            for value, samples in zip(values, series, strict=True):
                samples.append((at, None if is_stale else value))
            steps = itertools.accumulate(chance.randint(1, 9) for _ in values)
            values = [0] * count if chance.random() < 0.02 else [value + step for value, step in zip(values, steps, strict=True)]
        if not any(map(depends_on_version, series)):
            return series


def all_series() -> Iterator[tuple[Labels, list[Sample]]]:
    """All values are small multiples of a power of two, so that their sums are exact."""
    for number, (job, instance) in enumerate(itertools.product(["api", "db", "web"], ["a:1", "b:2", "c:3"])):
        target = {"job": job, "instance": instance} | ({"zone": chance.choice(["east", "west"])} if number % 4 else {})
        yield target | {"__name__": "requests_total", "kind": "requests"}, counters(1)[0]
        gauges = {
            # No two series have the same value, so `topk` has no ties.
            "temperature": [degrees + (number + 1) / 16 for degrees in range(-40, 40)],
            "state": [0, 1, 1, 1, 1, 2],
            "unusual": [math.nan, math.inf, -math.inf, 0, 0.5, 3, -3, 8],
        }
        for name, values in gauges.items():
            yield target | {"__name__": name, "kind": name}, [(at, None if is_stale else chance.choice(values)) for at, is_stale in scrapes()]
        if number % 2:
            for bound, samples in zip(BOUNDS, counters(len(BOUNDS)), strict=True):
                yield target | {"__name__": "latency_bucket", "kind": "latency", "le": bound}, samples


@dataclass(frozen=True)
class Expression:
    text: str
    # Both servers compute the same bits.
    is_exact: bool = True
    # No value is NaN or infinite.
    is_finite: bool = True

    def __str__(self) -> str:
        return self.text


def pick(words: str) -> str:
    return chance.choice(words.split())


def duration() -> str:
    return f"{chance.choice(RANGES_S)}s700ms"


def offset() -> str:
    return f" offset {pick('15s 1m 7m -30s -2m')}" if chance.random() < 0.2 else ""


def modifiers() -> str:
    at = chance.choice(["start()", "end()", START_S + chance.randrange(DURATION_S)])
    return offset() + (f" @ {at}" if chance.random() < 0.1 else "")


def with_modifiers(window: str, suffix: str) -> str:
    """Appends the modifiers to a range or a subquery, but no offset to a subquery that contains `@`."""
    return window + (re.sub(r" offset \S+", "", suffix) if "@" in window else suffix)


def selector(name: str = "") -> Expression:
    name = name or pick("requests_total temperature temperature state state unusual")
    matchers = ['job="api"', 'job!="db"', 'job=~"a.*|web"', 'instance!~"[ab].*"', 'zone=""', 'zone!=""', 'zone=~"east|"', 'job=~"(?i)DB|we"']
    chosen = chance.sample(matchers, chance.choice([0, 0, 1, 1, 2]))
    text = f"{name}{{{','.join(chosen)}}}" if chance.random() < 0.9 else f"""{{{','.join([f'__name__=~"{name}|none"', *chosen])}}}"""
    return Expression(text, is_finite=name != "unusual")


def label_list() -> str:
    return f"({', '.join(chance.sample(['job', 'instance', 'zone', 'kind'], chance.choice([0, 1, 1, 2, 3])))})"


def grouping() -> str:
    return chance.choice(["", f" by {label_list()} ", f" without {label_list()} "])


def scalar(depth: int) -> Expression:
    match chance.randrange(10 if depth > 0 else 7):
        case 0:
            return Expression(f"(time() - {START_S})")
        case 1:
            return Expression(pick("NaN Inf (-Inf)"), is_finite=False)
        case 7:
            inner = vector(depth - 1)
            return Expression(f"scalar({pick('max min')}({inner}))", inner.is_exact, False)
        case 8:
            return Expression(f"scalar({selector()})", is_finite=False)
        case 9:
            return Expression(f"({pick('1 2 0x10')} {pick('+ - *')} {pick('3 1e1')} {chance.choice(['-', '*', '%', '< bool'])} 2 ^ {pick('1 2')})")
    return Expression(pick("0 1 2 0.5 10 (-3) 100"))


def over_time(depth: int) -> Expression:
    if depth > 0 and chance.random() < 0.5:
        inner = vector(depth - 1)
        unshifted = f"({inner})[{duration()}:{chance.choice(['10s', '25s', '1m', ''])}]"
    else:
        inner = selector()
        unshifted = f"{inner}[{duration()}]"
    window = with_modifiers(unshifted, modifiers())
    choices = [
        replace(inner, text=f"{pick('sum min max last')}_over_time({window})"),
        Expression(f"{pick('count present absent')}_over_time({window})"),
    ]
    if inner.is_exact:
        choices += [Expression(f"{pick('changes resets')}({window})"), Expression(f"{pick('irate idelta delta')}({window})", False, inner.is_finite)]
    if inner.is_exact and inner.is_finite:
        choices += [
            Expression(f"{pick('avg_over_time stddev_over_time stdvar_over_time deriv')}({window})", False),
            Expression(f"quantile_over_time({pick('0 0.25 0.5 0.9 1 -1 2')}, {window})", False, False),
            Expression(f"predict_linear({with_modifiers(unshifted, offset())}, {pick('0 60 -600')})", False),
        ]
    return chance.choice(choices)


def rate(name: str) -> str:
    return f"{pick('rate increase')}({selector(name)}[{duration()}]{modifiers()})"


def histogram() -> Expression:
    buckets = chance.choice([rate("latency_bucket"), f"{selector('latency_bucket')}{modifiers()}", 'latency_bucket{le!="+Inf"}'])
    buckets = chance.choice([buckets, f"sum by (le, {pick('job zone')}) ({buckets})", f"sum by (le) ({buckets})"])
    return Expression(f"histogram_quantile({pick('0.013 0.517 0.901 0.993 -1 2 NaN')}, {buckets})", False, False)


def aggregation(inner: Expression) -> Expression:
    by = grouping()
    choices = [
        replace(inner, text=f"{pick('sum min max')}{by}({inner})"),
        Expression(f"{pick('count group')}{by}({inner})"),
        Expression(f"{pick('topk bottomk')}{by}({pick('0 1 2 5')}, {selector('temperature')}{modifiers()})"),
        # The sum does not depend on which of several equal values are selected.
        replace(inner, text=f"sum{by}({pick('topk bottomk')}{by}({pick('1 2 5')}, {inner}))"),
    ]
    if inner.is_finite:
        choices += [Expression(f"avg{by}({inner})", False), Expression(f"quantile{by}({pick('0 0.3 0.5 1 -1 2')}, {inner})", False, False)]
    if inner.is_exact:
        few = chance.choice(["", " by (job) ", " by (zone, kind) ", " without (instance) "])
        choices += [Expression(f'count_values{few}("value", {inner} + 0)')]
    if inner.is_exact and inner.is_finite:
        choices += [Expression(f"{pick('stddev stdvar')}{by}({inner})", False)]
    return chance.choice(choices)


def function(inner: Expression, depth: int) -> Expression:
    low, high = scalar(depth - 1), scalar(depth - 1)
    clamped = chance.choice([f"clamp({inner}, {low}, {high})", f"clamp_min({inner}, {low})", f"clamp_max({inner}, {high})"])
    has_both_modifiers = " offset " in inner.text and " @ " in inner.text
    dates = "year month day_of_month day_of_week day_of_year days_in_month hour minute"
    relabelled = [f'label_replace({inner}, "host", "$2-${{1}}x", "instance", "([ab]):(.*)")', f'label_join({inner}, "path", "/", "job", "zone")']
    choices = [
        replace(inner, text=chance.choice([f"abs({inner})", f"(-{inner})"])),
        replace(inner, text=chance.choice(relabelled)),
        replace(inner, text=f"{pick('deg rad atan tanh asinh sin cos')}({inner})", is_exact=False),
        Expression(clamped, all(it.is_exact for it in (inner, low, high)), all(it.is_finite for it in (inner, low, high))),
        Expression(f"absent({inner})"),
        Expression(f"(timestamp({inner}{' + 0' if has_both_modifiers else ''}) - {START_S})", False),
        Expression(chance.choice([f"{pick(dates)}()", f"{pick(dates)}({selector('requests_total')} * 1e6)"])),
        replace(low, text=f"vector({low})"),
        Expression("vector(pi())", False),
    ]
    if inner.is_exact:
        choices += [
            replace(inner, text=chance.choice([f"{pick('ceil floor round sgn')}({inner})", f"round({inner}, {pick('0.5 4')})"])),
            Expression(f"{pick('sqrt ln log2 log10 asin acos acosh atanh tan')}({inner})", False, False),
            Expression(f"{pick('exp sinh cosh')}({inner} % 8)", False, inner.is_finite),
        ]
    return chance.choice(choices)


def binary(left: Expression, depth: int) -> Expression:
    right = vector(depth - 1)
    matching = chance.choice(["", f"on {label_list()}", f"ignoring {label_list()}", "on (job, instance)", "ignoring (kind)"])
    match chance.randrange(5):
        case 0:
            operator = pick("and or unless")
            return Expression(f"({left} {operator} {matching} {right})", left.is_exact and right.is_exact, left.is_finite and right.is_finite)
        case 1:
            right, matching = scalar(depth - 1), ""
        case 2:
            right, matching = replace(right, text=f"max by (job) ({right})"), "on (job) group_left ()"
        case 3:
            right, matching = selector("state"), f"on (job, instance) group_left ({pick('zone kind')})"
            left = replace(left, text=f"min by (job, instance) ({left})")
    if chance.random() < 0.5:
        left, right, matching = right, left, matching.replace("group_left", "group_right")
    is_exact, is_finite = left.is_exact and right.is_exact, left.is_finite and right.is_finite
    choices = [Expression(f"({left} {pick('+ -')} {matching} {right})", is_exact, is_finite)]
    if is_exact:
        comparison = pick("== != < <= > >=")
        unambiguous = f"{left} {comparison} {matching}"
        if matching and "group" not in matching:
            unambiguous = f"max by (job, instance) ({left}) {comparison} on (job, instance)"
        # Adding zero removes the sign of a zero, which depends on the order of the series in `min` and `max`.
        choices += [
            Expression(f"({left} {comparison} bool {matching} {right})", True, is_finite),
            Expression(f"({unambiguous} {right})", True, is_finite),
            Expression(f"({left} % {matching} {right})", True, False),
            Expression(f"(({left} + 0) {pick('* / atan2')} {matching} ({right} + 0))", False, False),
            Expression(f"(({left} % 4 + 0) ^ {matching} ({right} % 3))", False, False),
        ]
    return chance.choice(choices)


def vector(depth: int) -> Expression:
    match chance.randrange(14 if depth > 0 else 6):
        case 0 | 1 | 2 | 3:
            plain = selector()
            return replace(plain, text=f"{plain}{modifiers()}")
        case 4:
            return chance.choice([Expression(rate("requests_total"), False), histogram()])
        case 5 | 6 | 7:
            return over_time(depth)
        case 8 | 9:
            return aggregation(vector(depth - 1))
        case 10 | 11:
            return function(vector(depth - 1), depth)
    return binary(vector(depth - 1), depth)


def random_request() -> tuple[str, dict[str, Any]]:
    start = START_S + chance.choice([chance.randrange(-60, DURATION_S + 400), chance.randrange(0, DURATION_S, INTERVAL_S)])
    query = vector(chance.randint(1, 4)).text
    match chance.randrange(20):
        case 0:
            query = f"{selector()}[{duration()}]{modifiers()}"
        case 1:
            query = with_modifiers(f"({query})[{duration()}:10s]", modifiers())
        case 2:
            query = f"{pick('sort sort_desc')}({query})"
        case 3 | 4 | 5 | 6:
            query = chance.choice([query, query, scalar(2).text])
        case _:
            step = chance.choice([1, 15, 37, 120])
            last_step, excess = start + step * chance.randint(0, 20), chance.randint(0, 9)
            has_subquery = "ms:" in query
            return "query_range", {"query": query, "start": start, "end": last_step + (0 if has_subquery else excess), "step": step}
    return "query", {"query": query, "time": start}


def evaluate(server: Store, route: str, parameters: dict[str, Any]) -> tuple[str, dict[str, float], str]:
    """Returns the type of the result or of the error, the values by series and time, and the error message."""
    _, body = server.call("POST", route, parameters)
    if body["status"] != "success":
        return body["errorType"], {}, body["error"]
    kind, result = body["data"]["resultType"], body["data"]["result"]
    series = [{"metric": {}, "value": result}] if kind == "scalar" else result
    # Prometheus 2.42 can return a series of a matrix without values.
    rows = [(one["metric"], one.get("values", []) if kind == "matrix" else [one["value"]]) for one in series]
    points = [(json.dumps(labels, sort_keys=True), *point) for labels, row in rows for point in row]
    values = {f"{labels} at {at:.3f}": float(value) for labels, at, value in points}
    if parameters["query"].startswith("sort"):
        values |= {f"position {index}": float(value) for index, (_, _, value) in enumerate(points)}
    return kind, values | {"number of points": len(points)}, ""


def is_close(left: float | None, right: float | None) -> bool:
    if left is None or right is None:
        return False
    return math.isclose(left, right, rel_tol=1e-9, abs_tol=1e-6) or math.isnan(left) and math.isnan(right)


def main() -> None:
    message = b"".join(encode_series(labels, encode_samples(samples)) for labels, samples in all_series())
    differences, with_values, errors = [], 0, 0
    with Node("differential") as node, Prometheus("reference", 19090, flags=["--query.lookback-delta=4m59s999ms"]) as reference:
        node.write(message)
        reference.write(message)
        for _ in range(QUERIES):
            route, parameters = random_request()
            kind, values, error = evaluate(node, route, parameters)
            expected_kind, expected, expected_error = evaluate(reference, route, parameters)
            assert expected_kind != "bad_data", f"WRONG: the generator made an invalid query: {parameters}: {expected_error}"
            wrong = [point for point in values | expected if not is_close(values.get(point), expected.get(point))]
            if kind != expected_kind:
                differences.append(f"{parameters}\n    expected {expected_kind} {expected_error:.300}, got {kind} {error:.300}")
            elif wrong:
                differences.append(f"{parameters}\n    {wrong[0]}: expected {expected.get(wrong[0])}, got {values.get(wrong[0])}")
            with_values += len(expected) > 1
            errors += bool(expected_error)
    for difference in sorted(differences, key=len)[:20]:
        print(f"WRONG: {difference}")
    if differences:
        sys.exit(f"{len(differences)} of {QUERIES} queries differ; the series start at {START_S}")
    assert with_values > QUERIES / 2, f"WRONG: only {with_values} of {QUERIES} queries return values"
    passed(f"{QUERIES} queries agree with Prometheus: {with_values} return values, and {errors} fail in both")


if __name__ == "__main__":
    main()
