#!/usr/bin/env python3
"""Whether the timeline of a simulation works in a browser.

    timeline.py PAGE [PICTURE]

PAGE is a timeline that a test in tests/simulation/timeline.rs has written: see timeline.sh. It is
opened in a headless Chromium, without a network. One line is printed for each check that fails, and a
last line `N passed, N failed`. With PICTURE, the page is also saved as PNG.
"""

import base64
import json
import os
import pathlib
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

LOCK = "/</script><img src=x onerror=window.wasRun=1>"
CLIENTS = ["client 0", "client 1"]
SERVERS = ["server 1", "server 2", "server 3"]

# The first flags keep Chromium from looking for updates and for servers of its maker.
FLAGS = [
    "--disable-background-networking", "--disable-component-update", "--disable-sync",
    "--disable-quic", "--no-first-run", "--headless", "--disable-gpu", "--window-size=1300,1000",
]

# The chart's marks and messages, the rows of the table, and the part of the run in view.
STATE = """
const count = selector => document.querySelectorAll(selector).length;
const rows = [...document.querySelectorAll('#events tbody tr')];
const view = document.getElementById('chart').dataset;
return {
    title: document.title,
    lanes: [...document.querySelectorAll('#chart .lane > title')].map(title => title.textContent),
    marks: Object.fromEntries(['role', 'session', 'connection', 'lock', 'held', 'needed', 'overlap']
        .map(kind => [kind, count(`#chart .mark.${kind}`)])),
    messages: count('#chart .message'),
    failures: count('#chart .failure'),
    overlaps: document.getElementById('overlaps').textContent,
    failure: document.getElementById('failure').textContent,
    rows: rows.filter(row => !row.hidden).map(row => row.textContent),
    span: view.to - view.from,
    images: document.images.length,
    wasRun: window.wasRun === undefined ? null : window.wasRun,
};
"""


class Browser:
    """A page in Chromium, used through the WebDriver protocol."""

    def __init__(self, profile):
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            port = free.getsockname()[1]
        self.driver = subprocess.Popen(["chromedriver", f"--port={port}"], stdout=subprocess.DEVNULL)
        self.url = f"http://127.0.0.1:{port}"
        # Connections to this machine must not use the proxy that the environment names.
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        flags = [*FLAGS, f"--user-data-dir={profile}"]
        if os.geteuid() == 0:
            # Chromium does not start as root with its sandbox.
            flags.append("--no-sandbox")
        options = {"binary": shutil.which("chromium"), "args": flags}
        wanted = {"browserName": "chrome", "goog:chromeOptions": options}
        try:
            self.wait_for_driver()
            answer = self.call("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        except BaseException:
            self.driver.kill()
            raise
        self.url += f"/session/{answer['sessionId']}"

    def call(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, method=method)
        request.add_header("Content-Type", "application/json")
        try:
            with self.opener.open(request, timeout=60) as answer:
                return json.load(answer)["value"]
        except urllib.error.HTTPError as error:
            raise RuntimeError(f"{method} {path}: {error.read().decode()}") from error

    def wait_for_driver(self):
        for _ in range(200):
            try:
                if self.call("GET", "/status")["ready"]:
                    return
            except (urllib.error.URLError, ConnectionError):
                pass
            if self.driver.poll() is not None:
                break
            time.sleep(0.05)
        raise RuntimeError("chromedriver has not started within 10 s")

    def run(self, script):
        return self.call("POST", "/execute/sync", {"script": script, "args": []})

    def press(self, keys):
        """Presses keys, one after the other, in the element that has the focus."""
        actions = [{"type": kind, "value": key} for key in keys for kind in ("keyDown", "keyUp")]
        keyboard = {"type": "key", "id": "keyboard", "actions": actions}
        self.call("POST", "/actions", {"actions": [keyboard]})

    def drag(self, start, end):
        """Drags the mouse from one point of the window to another."""
        def move(point):
            x, y = (round(place) for place in point)
            return {"type": "pointerMove", "duration": 0, "origin": "viewport", "x": x, "y": y}

        actions = [
            move(start), {"type": "pointerDown", "button": 0},
            move(end), {"type": "pointerUp", "button": 0},
        ]
        mouse = {"type": "pointer", "id": "mouse", "parameters": {"pointerType": "mouse"}}
        self.call("POST", "/actions", {"actions": [{**mouse, "actions": actions}]})

    def save_picture(self, file):
        pathlib.Path(file).write_bytes(base64.b64decode(self.call("GET", "/screenshot")))

    def close(self):
        try:
            self.call("DELETE", "")
        finally:
            self.driver.terminate()
            self.driver.wait(timeout=10)


class Checks:
    """Counts checks, and prints those that fail."""

    def __init__(self):
        self.passed = self.failed = 0

    def check(self, what, holds, found):
        if holds:
            self.passed += 1
        else:
            self.failed += 1
            print(f"FAILED {what}: {found}")


def check_content(state, checks):
    """Checks the page as it was opened."""
    lanes = ["whole system", *SERVERS, f"lock {LOCK}", *CLIENTS]
    checks.check("each server, client and lock has a lane", state["lanes"] == lanes, state["lanes"])
    missing = [kind for kind, count in state["marks"].items() if count == 0]
    checks.check("every kind of mark is drawn", not missing, missing)
    checks.check("both holders are drawn", state["marks"]["held"] == 2, state["marks"])
    checks.check("only the needed fault is drawn", state["marks"]["needed"] == 1, state["marks"])
    checks.check("messages are drawn", state["messages"] > 20, state["messages"])
    checks.check("the failure is drawn", state["failures"] == 1, state["failures"])
    title = state["title"]
    checks.check("the title names the seed", title.startswith("Simulation with seed 1: failed"), title)
    explained = ["client 0 and client 1 both hold", "expired", "StallLink(0)"]
    found = state["overlaps"]
    checks.check("the overlap is explained", all(part in found for part in explained), found)


def check_texts(state, checks):
    """Checks that the page shows texts of the test as text, and does not run them as HTML."""
    checks.check("no script of the test was run", state["wasRun"] is None, state["wasRun"])
    checks.check("no element of the test was created", state["images"] == 0, state["images"])
    checks.check("the panic message is shown", "</pre><img" in state["failure"], state["failure"])
    shown = any(LOCK in row for row in state["rows"])
    checks.check("paths are shown in the table", shown, len(state["rows"]))


def check_filter(browser, before, checks):
    """Filters by a path that some messages contain, and then by a longer one that none contains."""
    browser.run("document.getElementById('filter').focus()")
    browser.press("/</SCRIPT")
    some = browser.run(STATE)
    browser.press("/none")
    none = browser.run(STATE)
    counts = [len(before["rows"]), len(some["rows"]), len(none["rows"])]
    checks.check("the filter leaves fewer events", counts[0] > counts[1] > counts[2] > 0, counts)
    counts = [state["messages"] for state in (before, some, none)]
    checks.check("the filter leaves fewer messages", counts[0] > counts[1] > counts[2] == 0, counts)
    others = [row for row in some["rows"] if "message:" in row and "/</script" not in row]
    # The text of a commit only has a zxid.
    others = [row for row in others if "Commit 0x" not in row and "Ack 0x" not in row]
    checks.check("the filter leaves only messages about the path", not others, others)
    checks.check("faults stay", none["marks"]["needed"] == 1, none["marks"])


def check_servers(browser, before, checks):
    """Shows the messages between servers, and hides them again."""
    def count(state):
        return sum(re.search(r"server \d to server", row) is not None for row in state["rows"])

    checks.check("the page begins without the servers' own messages", count(before) == 0, count(before))
    click = "document.getElementById('servers').click()"
    browser.run(click)
    shown = count(browser.run(STATE))
    checks.check("the servers' own messages can be shown", shown > 0, shown)
    browser.run(click)


def check_zoom(browser, before, checks):
    """Zooms with the keyboard, and then with the mouse."""
    browser.run("document.getElementById('chart').focus()")
    browser.press("+")
    span = browser.run(STATE)["span"]
    checks.check("the key + shows half of the time", span == before["span"] / 2, span)
    browser.press("0")
    span = browser.run(STATE)["span"]
    checks.check("the key 0 shows the whole run", span == before["span"], span)
    box = browser.run("""
        const chart = document.getElementById('chart');
        chart.scrollIntoView();
        const { left, top, width } = chart.getBoundingClientRect();
        return { left, top, width };
    """)
    point = lambda share: (box["left"] + share * box["width"], box["top"] + 40)
    browser.drag(point(0.5), point(0.6))
    span = browser.run(STATE)["span"]
    checks.check("dragging selects a part of the run", 0 < span < before["span"] / 5, span)


def main():
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    page = pathlib.Path(sys.argv[1]).resolve()
    checks = Checks()
    with tempfile.TemporaryDirectory() as profile:
        browser = Browser(profile)
        try:
            browser.call("POST", "/url", {"url": page.as_uri()})
            before = browser.run(STATE)
            if len(sys.argv) == 3:
                browser.save_picture(sys.argv[2])
            check_content(before, checks)
            check_texts(before, checks)
            check_servers(browser, before, checks)
            check_zoom(browser, before, checks)
            browser.press("0")
            check_filter(browser, before, checks)
        finally:
            browser.close()
    print(f"{checks.passed} passed, {checks.failed} failed")
    sys.exit(1 if checks.failed else 0)


if __name__ == "__main__":
    main()
