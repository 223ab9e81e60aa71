import pytest
from playwright.sync_api import expect, sync_playwright
from rig import DESKTOP, Daemon, Receiver, launch

expect.set_options(timeout=30_000)


@pytest.fixture
def receiver():
    receiver = Receiver()
    yield receiver
    receiver.server.shutdown()


@pytest.fixture
def daemon(tmp_path, receiver):
    daemon = Daemon(tmp_path, receiver)
    yield daemon
    daemon.kill()


@pytest.fixture(scope="session")
def browser():
    with sync_playwright() as playwright:
        yield launch(playwright)


@pytest.fixture
def errors():
    """The browser's errors. A test removes those that it expects."""
    errors = []
    yield errors
    assert errors == []


@pytest.fixture
def page(browser, errors, daemon):
    context = browser.new_context(viewport=DESKTOP)
    page = context.new_page()
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("console", lambda line: line.type == "error" and errors.append(line.text))
    yield page
    context.close()
