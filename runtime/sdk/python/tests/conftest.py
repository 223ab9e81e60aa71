import functools
import itertools
import json
import multiprocessing
import multiprocessing.forkserver
import os

import pytest
from mock_world import World, until

from anthill import Worker
from anthill._threads import spawn

# Importing the frameworks takes seconds, so worker processes are forked from a server that has done it once.
_processes = multiprocessing.get_context("forkserver")
_processes.set_forkserver_preload(
    ["pydantic_ai.models.openai", "agents", "langchain.agents", "langchain_openai", "openai.resources.chat"]
)


def pytest_sessionstart(session):
    for name in list(os.environ):
        if name.startswith(("OPENAI_", "LANGSMITH_", "LANGCHAIN_", "OTEL_", "ANTHILL_SERVER", "ANTHILL_KEY")):
            del os.environ[name]
    if not session.config.pluginmanager.has_plugin("dsession"):  # The controller of a parallel run has no tests.
        multiprocessing.forkserver.ensure_running()


@pytest.fixture
def world():
    with World() as world:
        yield world
        world.release()
        world.shutdown()


@pytest.fixture
def anthill_config(world):
    return f"""
models.providers.mock = {{ kind = "openai", base_url = "{world.url}/v1" }}
models.prices."mock/*" = {{ usd_per_million_in = 1.0, usd_per_million_out = 1.0 }}
"""


@pytest.fixture
def client(anthill_client):
    return anthill_client


@pytest.fixture
def submit(client):
    """Submits a job, as soon as a worker has declared its role."""

    def submit(role, goal="order", **job):
        until(lambda: role in json.dumps(client._get("/bundles")))
        return client.submit(role, goal, **{"model": "mock/model", "knowledge": {"use": False}, **job})

    return submit


@pytest.fixture
def start(anthill_daemon):
    """Runs a worker in a thread until the test ends."""
    started = []

    def start(worker):
        started.append((worker, running := spawn(worker.run)))
        return running

    yield start
    for worker, running in started:
        worker.stop()
        for each in [*worker._runs.values(), *worker._leases.values()]:
            each.end()
        running.exception(120)


@pytest.fixture
def run(start, submit):
    """Submits a job for a new worker with this handler, and returns the job's ID."""
    numbers = itertools.count()

    def run(handler, goal="order", *, waits=True, **job):
        """Unless the handler `waits`, each approval restarts it, as a crash would."""
        worker, role = Worker(waiting_max=256 * waits), f"role-{next(numbers)}-x"
        worker.role(role)(handler)
        start(worker)
        return submit(role, goal, **job)

    return run


@pytest.fixture
def fork(anthill_daemon, world):
    """Runs `main(new_worker, shop_url)` in a process of its own."""
    started = []

    def fork(main, **options):
        new_worker = functools.partial(Worker, anthill_daemon.url, anthill_daemon.key, **options)
        started.append(process := _processes.Process(target=main, args=(new_worker, world.url)))
        process.start()
        return process

    yield fork
    for process in started:
        process.kill()
        process.join()
