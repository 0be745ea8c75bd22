import os
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest.mock import patch
from xml.etree import ElementTree

from systems import BENCHMARKS
from systems.mq import check_delivery
from systems.soak import has_levelled_off

from .benchmark import CPU, RATE, Run, is_steady
from .build import Source, find_build_override, find_missing_programs
from .chart import Comparison, draw_chart
from .children import STOP_SIGNALS, Interrupted, raise_on_stop_signals, run_command
from .processes import parse_records
from .publish import CHART, PAGE, generate_files, publish, read_publishable
from .report import format_number, format_results, format_table, replace_block
from .results import DIWAN, Conditions, Figure, ReportError, Results, Table
from .scratch import lock_scratch


def new_run(rounds):
    return Run(Path(), Path(), Results(Conditions("abc123", "2027-01-02", "dist", "2 cores", "Linux", rounds, 5, "The method.")), False, {})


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

    def test_the_bars_of_a_group_are_proportional_to_their_costs(self):
        chart = draw_chart([Comparison("<Call>", own=2, peers={"<Peer>": 4}, limit=1)])
        _, own, peer, limit = (bar.get("width") for bar in ElementTree.fromstring(chart).findall("{*}rect"))
        self.assertEqual((int(own), int(peer)), (2 * int(limit), 4 * int(limit)))

    def test_the_page_has_a_block_for_each_system(self):
        for system in BENCHMARKS:
            self.assertIn(f"<!-- {system} -->\nnew\n<!-- end -->", replace_block(PAGE.read_text(), system, "new"))

    def test_stored_results_become_a_section_and_a_bar(self):
        headline = BENCHMARKS["tx"].headline
        figure = Figure(headline.row, "µs")
        run = new_run(rounds=5)
        run.compare("Java client", {DIWAN: lambda: {figure: 10}, headline.peers[0]: lambda: {figure: 200}, headline.limit: lambda: {figure: 5}})

        with tempfile.TemporaryDirectory() as directory:
            run.results.write(Path(directory, "tx.json"))
            files = generate_files({"tx": BENCHMARKS["tx"]}, Path(directory))

        self.assertIn("`bench/run tx` measured commit abc123", files[PAGE])
        self.assertIn("<!-- tx -->\nThe method.\n", files[PAGE])
        self.assertIn(": 200 (20.0×)<", files[CHART])
        self.assertIn("does nothing: 5.00 (0.500×)<", files[CHART])

    def test_a_block_without_its_end_is_an_error(self):
        page = "<!-- mq -->\nold\n## Batches\n<!-- mq-batches -->\nold\n<!-- end -->\n"

        with self.assertRaisesRegex(ReportError, "between <!-- mq --> and <!-- mq-batches -->"):
            replace_block(page, "mq", "new")

    def test_much_withheld_time_marks_a_section_as_unreliable(self):
        results = new_run(rounds=5).results
        for results.stolen_share, expected in [(0.05, False), (0.051, True)]:
            self.assertEqual("unreliable" in format_results("tx", results), expected)

    def test_a_lost_message_fails_the_latency_case(self):
        for received in (5000, 5001):
            check_delivery({"sent_per_s": 500, "received": received}, seconds=10)

        self.assertRaises(RuntimeError, check_delivery, {"sent_per_s": 500, "received": 4999}, seconds=10)


class DirectoryTest(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name, content="text"):
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(content)
        return path


class PublishTest(DirectoryTest):
    def write_results(self, name, value_count=5, **conditions):
        results = new_run(rounds=5).results
        vars(results.conditions).update(conditions)
        results.tables.append(Table("Calls", [DIWAN]))
        for _ in range(value_count):
            results.tables[0].add(DIWAN, {CPU: 1})

        results.write(self.directory / name)
        return self.directory / name

    def test_a_missing_file_is_an_error(self):
        self.assertRaisesRegex(ReportError, "rpc.json is missing", generate_files, BENCHMARKS, self.directory)

    def test_an_invalid_file_is_named(self):
        for content, message in [("{", "not valid JSON"), ("{}", "not a results file"), ("[]", "not a results file")]:
            path = self.write("node.json", content)
            self.assertRaisesRegex(ReportError, f"node.json is {message}", read_publishable, path, BENCHMARKS["node"])

    def test_results_must_be_those_of_a_full_run(self):
        cases = {
            "profile is debug": {"profile": "debug"},
            "rounds is 4": {"rounds": 4, "value_count": 4},
            "seconds is 1": {"seconds": 1},
            "has 4 values": {"value_count": 4},
            "has 6 values": {"value_count": 6},
        }
        for message, changes in cases.items():
            path = self.write_results("node.json", **changes)
            self.assertRaisesRegex(ReportError, f"node.json.*{message}", read_publishable, path, BENCHMARKS["node"])

    def test_a_long_benchmark_needs_fewer_rounds(self):
        read_publishable(self.write_results("soak.json", value_count=1, rounds=1), BENCHMARKS["soak"])

    def test_a_new_system_is_published_while_another_has_no_results(self):
        page = self.write("page.md", "<!-- node -->\n<!-- end -->\n")

        with patch("runner.publish.PAGE", page):
            publish(self.write_results("node.json"), BENCHMARKS, self.directory / "results")

        self.assertIn("`bench/run node` measured commit abc123", page.read_text())


class SourceTest(DirectoryTest):
    def setUp(self):
        super().setUp()
        # In a Git hook, the variables `GIT_*` select the outer repository.
        environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        self.enterContext(patch.dict(os.environ, environment, clear=True))

        self.git("init")
        self.write(".gitignore", "target/")
        self.write("main.rs")
        self.commit()

    def git(self, *arguments):
        identity = ["-c", "user.name=Test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", *identity, *arguments], cwd=self.directory, check=True, capture_output=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--message=Change")

    def test_only_markdown_images_results_and_ignored_files_may_change(self):
        source = Source.record(self.directory)

        for name in ("README.md", "bench/README.md", "docs/images/chart.svg", "bench/results/tx.json", "target/diwan"):
            self.write(name)
        self.assertIsNone(source.find_obstacle_to_publishing())

        self.commit()
        self.assertIsNone(source.find_obstacle_to_publishing())

    def test_a_change_after_the_build_prevents_publishing(self):
        for name in ("main.rs", "untracked.rs", "docs/openapi.json"):
            source = Source.record(self.directory)

            self.write(name, "changed")
            self.assertIn("changed since", source.find_obstacle_to_publishing())

            self.commit()
            self.assertIn("changed since", source.find_obstacle_to_publishing())

    def test_a_change_that_is_reverted_after_the_build_prevents_publishing(self):
        self.write("main.rs", "changed")
        source = Source.record(self.directory)
        self.write("main.rs")

        self.assertIn("uncommitted", source.find_obstacle_to_publishing())

    def test_a_copy_inside_another_repository_has_no_commit(self):
        source = Source.record(self.write("copy/main.rs").parent)

        self.assertIn("not a Git checkout", source.find_obstacle_to_publishing())

    def test_variables_that_change_the_build_are_found(self):
        for name in ("RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_PROFILE_DIST_LTO"):
            self.assertEqual(find_build_override({name: "value"}), name)

        self.assertIsNone(find_build_override({"CARGO_TARGET_DIR": "target"}))


class RunTest(DirectoryTest):
    def test_missing_programs_are_listed(self):
        self.write("diwan").chmod(0o755)
        self.write("text")

        self.assertEqual(find_missing_programs(self.directory, {"diwan", "mqload", "text"}), ["mqload", "text"])

    def test_a_second_run_exits_and_keeps_the_data_of_the_first(self):
        with lock_scratch(self.directory):
            data = self.write("data-1/log")
            with self.assertRaisesRegex(SystemExit, "another bench/run"), lock_scratch(self.directory):
                pass

            self.assertTrue(data.exists())

    def test_a_signal_ends_the_child_and_removes_the_data(self):
        for stop_signal in STOP_SIGNALS:
            self.addCleanup(signal.signal, stop_signal, signal.getsignal(stop_signal))
        raise_on_stop_signals()
        stale = self.write("data-1/log")

        child = subprocess.Popen(["sleep", "60"], start_new_session=True)
        wait = child.wait

        def wait_and_receive_signal():
            child.wait = wait
            signal.raise_signal(signal.SIGTERM)

        child.wait = wait_and_receive_signal
        with self.assertRaisesRegex(Interrupted, "SIGTERM"), lock_scratch(self.directory):
            self.assertFalse(stale.exists())
            data = self.write("data-2/log")
            with patch("subprocess.Popen", return_value=child):
                run_command(child.args)

        self.assertEqual(child.returncode, -signal.SIGTERM)
        self.assertFalse(data.exists())
