"""Tests of the statistics and of the rewriting of pages. tools/checks/check-scripts runs them."""

import random
import unittest
from xml.etree import ElementTree

from . import chart, headlines, pages, paired, readings
from .results import FACTOR, Comparison, Figure


RATIOS = {
    "A": paired.Estimate(2.84, (0.42, 19.07), 4),
    "B": paired.Estimate(3.43, (3.18, 3.69), 4),
    "C": paired.Estimate(0.96, (0.93, 0.99), 4),
    "D": paired.Estimate(0.1, None, 1),
}


class HeadlineTests(unittest.TestCase):
    def test_an_interval_that_includes_1_gives_no_figure(self) -> None:
        self.assertEqual(
            headlines.claims(RATIOS),
            "Martlet is 3.4 times as fast at B and 0.96 times as fast at C. "
            "There is no measurable difference for A and D.",
        )
        self.assertEqual(
            headlines.claims({"A": RATIOS["A"]}), "There is no measurable difference for A."
        )

    def test_only_a_shown_loss_is_named(self) -> None:
        self.assertEqual(headlines.losses(RATIOS, "X"), "X is faster at C.")
        self.assertIn("not measurably faster", headlines.losses({"B": RATIOS["B"]}, "X"))


class ReadingTests(unittest.TestCase):
    def test_figures_have_two_digits(self) -> None:
        values = (25_290, 996, 9.96, 2.04, 0.0456, 0)
        expected = ["25,000", "1,000", "10", "2.0", "0.046", "0"]
        self.assertEqual([*map(readings.rounded, values)], expected)
        times = [*map(readings.time, (0.0123, 0.46, 59, 1_860, 8_280))]
        self.assertEqual(times, ["12 ms", "0.46 s", "59 s", "31 min", "2.3 h"])

    def test_rounding_keeps_an_interval_on_its_side_of_1(self) -> None:
        found = paired.Estimate(1.23, (1.04, 1.46), 4)
        self.assertEqual(readings.with_interval(found), "1.2 (1.04–1.5)")

    def test_a_figure_comes_from_its_own_part(self) -> None:
        text = "rest\n  wait  2 ms\n\nloss\n  wait  1.5 h\n\n| a | 1,200 | 0.5 (0.4–0.6) |\n"
        output = readings.Output("x", text)
        self.assertEqual(output.part("loss").seconds("wait"), 5_400)
        self.assertEqual(output.number(r"a \| #"), 1_200)
        self.assertEqual(output.estimate(r"a \| # \|")[:2], (0.5, (0.4, 0.6)))
        with self.assertRaisesRegex(ValueError, "0 times"):
            output.part("rest").number("# h")
        with self.assertRaisesRegex(ValueError, "2 times"):
            output.seconds("wait")


class ChartTests(unittest.TestCase):
    def test_points_lie_on_a_logarithmic_axis(self) -> None:
        rows = {f"<{name}>": {"X": found} for name, found in RATIOS.items()}
        points = ElementTree.fromstring(chart.draw({"G": rows})).findall(".//{*}circle")
        self.assertEqual([p.get("fill") == "white" for p in points], [True, False, False, True])
        self.assertEqual([p.get("cx") for p in points], ["606", "621", "519", "338"])
        axis = chart.Axis(RATIOS.values())
        self.assertEqual([*map(axis.position, (1 / 16, 1, 32))], [300, 522, 800])


class StatisticsTests(unittest.TestCase):
    def test_t_matches_the_tables(self) -> None:
        for degrees, value in ((1, 12.706), (5, 2.571), (6, 2.447), (10, 2.228), (60, 2.0)):
            self.assertAlmostEqual(paired.student_t(degrees), value, delta=0.005)

    def test_interval_of_known_ratios(self) -> None:
        # The binary logarithms have mean 1 and deviation 1: 2 ** (1 ± 4.303 / √3).
        self.assertEqual(str(paired.estimate({1: 1, 2: 2, 3: 4})), "2.00 (0.36–11.19)")
        self.assertEqual(str(paired.estimate({1: 2})), "2.00")
        self.assertIsNone(paired.estimate({}))

    def test_interval_covers_the_true_ratio_despite_drift(self) -> None:
        rng, covered = random.Random(1), 0
        for _ in range(1000):
            speed = {number: rng.uniform(1, 3) for number in range(8)}
            old, new = (
                {n: value * factor * rng.lognormvariate(0, 0.03) for n, value in speed.items()}
                for factor in (1, 0.9)
            )
            found = paired.estimate(paired.ratios(new, old))
            assert found and found.interval
            self.assertLess(found.interval[1] / found.ratio, 1.1)
            covered += found.interval[0] < 0.9 < found.interval[1]
        self.assertAlmostEqual(covered, 950, delta=20)

    def test_a_failed_round_does_not_shift_the_pairs(self) -> None:
        self.assertEqual(paired.ratios({1: 2, 3: 60, 4: 0, 5: 1}, {2: 9, 3: 30, 4: 1}), {3: 2})
        mean = paired.combined([{1: 2, 2: 5}, {1: 8}])
        self.assertEqual(list(mean), [1])
        self.assertAlmostEqual(mean[1], 4)

    def test_order_alternates(self) -> None:
        self.assertEqual([paired.order("abc", n) for n in (1, 2, 3)], ["abc", "cba", "abc"])

    def test_a_ratio_above_one_is_better(self) -> None:
        rate, cpu = Figure("x", "op/s", "higher"), Figure("x.daemon_cpu", "us/op", "lower")
        values = {"a": {rate: {1: 1e2}, cpu: {1: 4e2}}, "b": {rate: {1: 2e2}, cpu: {1: 1e2}}}
        row = "| `x` | op/s | 100 | 200 | 2.00 | us/op | 400 | 100 | 4.00 |"
        self.assertIn(row, Comparison(values, "a", "b").table())

    def test_the_mean_omits_shares_and_quotients(self) -> None:
        rate = Figure("x", "op/s", "higher")
        others = (Figure("x.fetched", "%", "lower"), Figure("x.slowdown", FACTOR, "lower"))
        values = {
            "a": {rate: {1: 1.0}} | dict.fromkeys(others, {1: 100.0}),
            "b": {rate: {1: 2.0}} | dict.fromkeys(others, {1: 1.0}),
        }
        self.assertIn("| geometric mean |  |  |  | 2.00 |", Comparison(values, "a", "b").table())


class PagesTests(unittest.TestCase):
    def test_only_the_named_part_changes(self) -> None:
        page = "<!-- begin a -->\n{}<!-- end a -->\n<!-- begin b -->\nkept\n<!-- end b -->\n"
        for old in ("", "old\ntext\n"):
            self.assertEqual(pages.replace(page.format(old), "a", "new"), page.format("new\n\n"))

    def test_missing_markers_are_an_error(self) -> None:
        with self.assertRaisesRegex(ValueError, "end a"):
            pages.replace("<!-- begin a -->\n", "a", "new")
