"""Repeats tests that fail because another program has killed their servers.

That program adds a byte to a file at the beginning and at the end of each fault. It begins no fault
while a second file exists, whose name is that of the first with the extension `.suspended`.
"""

import pathlib
import time

TRIALS_MAX = 8
# A test may take longer than the pause between two faults. So its later trials suspend the faults.
TRIALS_WITH_FAULTS = 4
FAULT_SECONDS_MAX = 120
POLL_SECONDS = 0.05


def passes(file, trial):
    """Calls `trial` with 0, 1, 2… until it returns True, or returns False without a fault."""
    marks = pathlib.Path(file)
    suspended = marks.with_suffix(".suspended")
    try:
        for number in range(TRIALS_MAX):
            if number >= TRIALS_WITH_FAULTS:
                suspended.touch()
                wait_for_end_of_fault(marks)
            before = marks.stat().st_size
            if trial(number):
                return True
            # If the length is odd, a fault has begun and not ended.
            if marks.stat().st_size == before and before % 2 == 0:
                break
        return False
    finally:
        suspended.unlink(missing_ok=True)


def wait_for_end_of_fault(marks):
    deadline = time.monotonic() + FAULT_SECONDS_MAX
    while marks.stat().st_size % 2 == 1:
        if time.monotonic() > deadline:
            raise TimeoutError("a fault has not ended after %s s" % FAULT_SECONDS_MAX)
        time.sleep(POLL_SECONDS)
