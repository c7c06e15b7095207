"""Starts a headless Chromium for Playwright. Installs the Debian package if the program is missing."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from playwright.sync_api import Browser, expect, sync_playwright

__all__ = ["PHONE", "chromium"]

PHONE = {"width": 390, "height": 844}
WAIT_MS = 60_000
"""How long an expectation may take to come true, on a machine that is busy with a cluster."""


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start the browser, and stop it on exit. Skips the test where the browser cannot be installed."""
    if not shutil.which("chromium"):
        if not shutil.which("apt-get"):
            pytest.skip("needs chromium on PATH")
        if os.getuid():
            raise AssertionError("please install chromium")
        subprocess.run(["apt-get", "update", "-q"], check=True)
        subprocess.run(["apt-get", "install", "-qy", "--no-install-recommends", "chromium"], check=True)
    expect.set_options(timeout=WAIT_MS)
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=["--disable-gpu"]
        ) as browser,
    ):
        yield browser
