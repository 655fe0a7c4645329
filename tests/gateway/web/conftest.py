"""A real cluster with a browser, one for each module that asks for it."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.conftest import ExpectedLogs
from tests.gateway.web.browser import CHROMIUM, PATIENCE_MS, Office
from tests.local.driver import Local


@pytest.fixture(scope="module")
def running_office(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Office]:
    local = Local(tmp_path_factory.mktemp("browser"))
    expect.set_options(timeout=PATIENCE_MS)
    try:
        printed = local.ok(
            "up", "--masters", 1, "--chunkservers", 1, "--web", "--mount", local.mount
        )
        [url] = re.findall(r"export DFS_WEB_URL='?([^'\s]+)", printed)
        with sync_playwright() as playwright:
            yield Office(local, url, playwright.chromium.launch(executable_path=CHROMIUM))
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.fixture
def office(running_office: Office, expected_logs: ExpectedLogs) -> Iterator[Office]:
    expected_logs("did not answer .* in time|session not kept alive")  # on a busy machine
    yield running_office
    running_office.close_tabs()
