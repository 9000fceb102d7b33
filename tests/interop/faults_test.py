"""Checks that `faults.passes` repeats a failed test only if a fault can explain the failure."""

import pathlib
import tempfile
import unittest

import faults


class Passes(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.marks = pathlib.Path(folder.name, "faults")
        self.marks.touch()
        self.suspended = self.marks.with_suffix(".suspended")
        self.trials = 0

    def passes(self, trial):
        def counted(number):
            self.trials += 1
            return trial(number)

        return faults.passes(self.marks, counted)

    def fail_with_a_fault(self, _number):
        self.marks.write_bytes(self.marks.read_bytes() + b"..")
        return False

    def test_failure_without_a_fault_is_final(self):
        self.assertFalse(self.passes(lambda number: number > 0))
        self.assertEqual(self.trials, 1)

    def test_failure_during_an_unfinished_fault_is_repeated(self):
        self.marks.write_bytes(b".")
        self.assertTrue(self.passes(lambda number: number > 0))
        self.assertEqual(self.trials, 2)

    def test_repetitions_have_a_limit(self):
        self.assertFalse(self.passes(self.fail_with_a_fault))
        self.assertEqual(self.trials, faults.TRIALS_MAX)

    def test_slow_test_suspends_the_faults_until_it_has_passed(self):
        self.assertTrue(self.passes(lambda number: self.suspended.exists() or self.fail_with_a_fault(number)))
        self.assertEqual(self.trials, faults.TRIALS_WITH_FAULTS + 1)
        self.assertFalse(self.suspended.exists())


if __name__ == "__main__":
    unittest.main()
