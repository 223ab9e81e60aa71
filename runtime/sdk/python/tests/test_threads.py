"""A task is followed into threads that are older than it, or a warning says that it may not have been."""

import asyncio
import contextlib
import threading
from concurrent.futures import Future
from multiprocessing.pool import ThreadPool
from queue import Empty, Queue, SimpleQueue

import anyio.from_thread
import anyio.to_thread
import pytest
from example_agents import FRAMEWORKS, LangChain, shop_tools
from mock_world import approve

from anthill import PermanentError
from anthill._frameworks import hooks

each_framework = pytest.mark.parametrize("framework", FRAMEWORKS.values(), ids=FRAMEWORKS)


@pytest.fixture
def by_queue(request):
    """Calls a function in a thread that reads a queue."""
    queue = getattr(request, "param", SimpleQueue)()

    def serve():
        for function, future in iter(queue.get, None):
            try:
                future.set_result(function())
            except BaseException as error:
                future.set_exception(error)

    threading.Thread(target=serve, daemon=True).start()
    yield lambda function: queue.put((function, future := Future())) or future.result(120)
    queue.put(None)


@pytest.fixture
def warnings(caplog):
    hooks._warn_of_escape.cache_clear()
    return lambda: sum("outside any task" in message for message in caplog.messages)


def test_the_hand_overs_of_the_standard_library_and_anyio_are_followed(client, run, world, warnings):
    agent = LangChain.agent(world.url, [])

    def ask(prompt):
        with contextlib.suppress(Exception):
            LangChain.run_sync(agent, prompt)

    with ThreadPool(1) as pool, anyio.from_thread.start_blocking_portal() as portal:
        loop = portal.call(asyncio.get_running_loop)
        portal.call(anyio.to_thread.run_sync, int)

        def call_soon(prompt):
            loop.call_soon_threadsafe(ask, prompt)
            portal.call(int)

        async def aask(prompt):
            ask(prompt)

        ways = {
            "run_coroutine_threadsafe": lambda prompt: asyncio.run_coroutine_threadsafe(aask(prompt), loop).result(),
            "call_soon_threadsafe": call_soon,
            "portal": lambda prompt: portal.call(ask, prompt),
            "to_thread": lambda prompt: portal.call(anyio.to_thread.run_sync, ask, prompt),
            "apply": lambda prompt: pool.apply(ask, [prompt]),
            "apply_async": lambda prompt: pool.apply_async(func=ask, args=[prompt]).get(),
            "map": lambda prompt: pool.map(ask, [prompt]),
            "starmap": lambda prompt: pool.starmap(ask, [[prompt]]),
            "imap": lambda prompt: list(pool.imap(ask, [prompt])),
            "imap_unordered": lambda prompt: list(pool.imap_unordered(ask, [prompt])),
        }

        def handler(task):
            task.wrap(agent)
            for name, way in ways.items():
                way(name)

        client.result(run(handler))
        assert ([order for order, _, _ in world.log], warnings()) == (list(ways), 0)
        pool.apply(ask, ["outside"])
        assert world.points(None) == ["/own/chat/completions"]


def test_a_pool_that_a_task_has_created_leaves_other_callers_outside(client, run, world):
    agent, pool, done = LangChain.agent(world.url, []), Future(), threading.Event()

    def handler(task):
        task.wrap(agent)
        with ThreadPool(1) as created:
            pool.set_result(created)
            done.wait(120)

    job = run(handler)
    pool.result(120).apply_async(LangChain.run_sync, [agent, "outside"]).wait()
    done.set()
    client.result(job)
    assert [point for _, point, _ in world.log] == ["/own/chat/completions"]


@each_framework
def test_a_stand_in_belongs_to_its_task_in_any_thread(framework, client, run, world, by_queue, warnings):
    agent = framework.agent(world.url, shop_tools(world.url))
    world.script = lambda order: [[("refund", {"order": order, "amount": 3})]]

    def handler(task, prompt) -> str:
        return by_queue(lambda: framework.run_sync(task.wrap(agent, effects={"refund": "ask"}), prompt))

    approve(client, job := run(handler))
    assert client.result(job, through_pauses=True) == "refunded 3"
    assert ([point for _, point, _ in world.log], warnings()) == (["model0", "refund", "model1"], 0)
    assert client.show(job)["spent"]["tokens_out"] == 200


@each_framework
@pytest.mark.parametrize(("by_queue", "strict"), [(Queue, False), (SimpleQueue, True)], indirect=["by_queue"])
def test_the_reader_of_a_queue_runs_only_a_stand_in_for_a_task(framework, client, run, world, by_queue, strict):
    agent = framework.agent(world.url, shop_tools(world.url))
    world.script = lambda order: [[("refund", {"order": order, "amount": 3})]]

    def handler(task, prompt) -> str:
        stand_in = task.wrap(agent, effects={"refund": "ask"}, strict=strict)
        with pytest.raises(PermanentError, match="a strict one" if strict else "from a queue"):
            by_queue(lambda: framework.run_sync(agent, prompt))
        if not strict:
            hooks._within(None, by_queue, hooks.note_outside)
        return by_queue(lambda: framework.run_sync(stand_in, prompt))

    approve(client, job := run(handler))
    assert client.result(job, through_pauses=True) == "refunded 3"
    assert [point for _, point, _ in world.log] == ["model0", "refund", "model1"]


def test_an_asyncio_queue_is_watched_and_a_pool_is_not(client, run, world, by_queue):
    work, pool = asyncio.Queue(), Queue()

    async def read():
        await work.get()
        hooks.note_outside()

    with anyio.from_thread.start_blocking_portal() as portal:
        reader = portal.start_task_soon(read)

        def handler(task) -> str:
            task.wrap(LangChain.agent(world.url, []))
            portal.call(work.put, "item")
            with contextlib.suppress(Empty):
                pool.get_nowait()
            pool.put("connection")
            by_queue(lambda: pool.get() and hooks.note_outside())
            return str(reader.exception(120))

        assert "from a queue" in client.result(run(handler))


@each_framework
def test_an_agent_outside_is_warned_of_once_while_a_wrapped_task_runs(
    framework, client, run, world, by_queue, warnings
):
    agent, ended = framework.agent(world.url, []), threading.Event()

    def ask():
        # Its own provider has no answer.
        with contextlib.suppress(Exception):
            framework.run_sync(agent, "outside")

    def handler(task, times):
        task.wrap(agent)
        task._run.on_end(ended.set)
        for _ in range(int(times)):
            by_queue(ask)

    client.result(run(handler, "0"))
    ended.wait(120)
    by_queue(ask)
    assert warnings() == 0
    client.result(run(handler, "2"))
    assert warnings() == 1
    assert world.log and all(point.startswith("/own/") for _, point, _ in world.log)


@each_framework
def test_a_thread_that_another_task_has_started_skips_no_approval(framework, client, run, world):
    agent, queue, refused = framework.agent(world.url, shop_tools(world.url)), SimpleQueue(), Future()
    world.script = lambda order: [[("refund", {"order": order, "amount": 3})]]

    def serve():
        try:
            refused.set_result(framework.run_sync(agent, queue.get()))
        except Exception as error:
            refused.set_result(repr(error))

    def host(task):
        task.wrap(agent)
        threading.Thread(target=serve).start()
        refused.result(120)

    def guest(task, prompt):
        task.wrap(agent, effects={"refund": "ask"})
        queue.put(prompt)
        refused.result(120)

    run(host)
    client.wait(run(guest))
    assert "run the stand-in" in refused.result() and "refund" not in world.points("order")
