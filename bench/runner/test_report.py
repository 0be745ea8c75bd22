import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch
from xml.etree import ElementTree

from systems import BENCHMARKS
from systems.soak import has_levelled_off

from .benchmark import CPU, RATE, Run, is_steady
from .chart import draw_chart
from .processes import parse_records
from .publish import CHART, PAGE, generate_files
from .report import format_number, format_table, replace_block
from .results import DIWAN, Conditions, Figure, Results, Table


def new_run(rounds):
    return Run(Path(), Path(), Results(Conditions("abc123", "2027-01-02", "dist", "2 cores", "Linux", rounds, 5)), False, {})


class ReportTest(unittest.TestCase):
    def test_numbers_have_three_significant_digits(self):
        for value, expected in [(0, "0"), (0.12345, "0.123"), (9.996, "10.0"), (15.26, "15.3"), (347_123, "347,000"), (-2.5, "-2.50")]:
            self.assertEqual(format_number(value), expected)

    def test_a_table_has_medians_and_ranges_and_marks_a_loss(self):
        table = Table("Calls", [DIWAN, "Peer"])
        for cost in (1, 2, 9):
            table.add(DIWAN, {CPU: cost, RATE: 100, Figure("own", "ms"): 1})
            table.add("Peer", {CPU: 8, RATE: 200})

        expected = [
            "| CPU per operation, µs | 2.00 (1.00 to 9.00) | 8.00 (8.00 to 8.00), 4.00× |",
            "| rate per second | 100 (100 to 100) | 200 (200 to 200), **0.500×** |",
            "| own, ms | 1.00 (1.00 to 1.00) |  |",
        ]
        self.assertEqual(format_table(table).splitlines()[2:], expected)

    def test_a_cost_is_steady_after_three_similar_values(self):
        for costs, expected in [([50, 50], False), ([200, 52, 50, 54], True), ([70, 60, 52, 50], False)]:
            self.assertEqual(is_steady(costs), expected, costs)

    def test_a_single_round_has_no_range(self):
        table = Table("Calls", [DIWAN])
        table.add(DIWAN, {CPU: 2})

        self.assertEqual(format_table(table).splitlines()[2], "| CPU per operation, µs | 2.00 |")

    def test_a_resource_levels_off_unless_it_still_grows_in_the_last_quarter(self):
        cases = {
            "a cache that fills": ([min(100 + 10 * minute, 400) for minute in range(60)], True),
            "a log that is truncated": ([100 + 20 * (minute % 5) for minute in range(60)], True),
            "growth within the allowance": ([minute / 5 for minute in range(60)], True),
            "a leak": ([400 + 2 * minute for minute in range(60)], False),
            "a leak under a sawtooth": ([100 + 20 * (minute % 5) + minute for minute in range(60)], False),
        }
        for name, (values, expected) in cases.items():
            self.assertEqual(has_levelled_off(values, allowance=4), expected, name)

    def test_rounds_alternate_and_omit_the_warm_up(self):
        costs = iter([90, 60, 50, 50, 50, 41, 42, 43])
        order = []

        def measure(product):
            order.append(product[0])
            return {CPU: next(costs) if product == "Java" else 1}

        run = new_run(rounds=3)
        with patch("time.monotonic", lambda: 30 * len(order)):
            run.compare("Calls", {DIWAN: lambda: measure(DIWAN), "Java": lambda: measure("Java")}, jvms=["Java"])

        self.assertEqual("".join(order), "JJJJJ" + "DJ" + "JD" + "DJ")
        self.assertEqual(run.results.tables[0].rows[0].values["Java"], [41, 42, 43])

    def test_a_warm_up_continues_while_the_cost_falls_slowly(self):
        costs = []

        def measure():
            costs.append(max(400, 1400 * 0.96 ** len(costs)))
            return {CPU: costs[-1]}

        run = new_run(rounds=1)
        with patch("time.monotonic", lambda: 10 * len(costs)):
            run.warm_up("Java", measure)

        self.assertEqual(costs[-1], 400)
        self.assertTrue(run.results.warm_ups[0].is_steady)

    def test_failed_requests_are_an_error(self):
        for output in ("", '{"req_per_s": 9, "errors": 1}'):
            self.assertRaises(RuntimeError, parse_records, output)

    def test_a_bar_points_left_where_diwan_loses(self):
        _, win, loss = ElementTree.fromstring(draw_chart({"<loss>": 0.5, "win": 20})).findall("{*}rect")
        self.assertEqual(int(loss.get("x")) + int(loss.get("width")), int(win.get("x")))

    def test_the_page_has_a_block_for_each_system(self):
        for system in BENCHMARKS:
            self.assertIn(f"<!-- {system} -->\nnew\n<!-- end -->", replace_block(PAGE.read_text(), system, "new"))

    def test_stored_results_become_a_section_and_a_bar(self):
        headline = BENCHMARKS["tx"].headline
        figure = Figure(headline.row, "µs")
        run = new_run(rounds=1)
        run.compare("Java client", {DIWAN: lambda: {figure: 10}, headline.peer: lambda: {figure: 200}})

        with tempfile.TemporaryDirectory() as directory:
            run.results.write(Path(directory, "tx.json"))
            files = generate_files(BENCHMARKS, Path(directory))

        self.assertIn("`bench/run tx` measured commit abc123", files[PAGE])
        self.assertIn(">20.0×<", files[CHART])
