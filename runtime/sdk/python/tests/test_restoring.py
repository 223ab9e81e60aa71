"""A replay restores what a tool has changed, or pauses."""

import asyncio
import concurrent.futures
import contextlib
import dataclasses
import json
import operator
import time
import uuid
from typing import TYPE_CHECKING, Annotated

import agents
import pydantic_ai
import pytest
from example_agents import FRAMEWORKS, LangChain, OpenAIAgents, PydanticAI
from langchain.agents import AgentState
from langchain.agents.middleware import TodoListMiddleware
from langchain.tools import ToolRuntime, tool
from langchain_core.messages import AIMessage, ToolMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.config import get_config, get_store
from langgraph.func import entrypoint
from langgraph.func import task as graph_task
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.store.base import BaseStore
from langgraph.store.memory import InMemoryStore
from langgraph.types import Command
from mock_world import approve, in_doubt, until

from anthill import JobError, NoEffect, StepFailed
from anthill._frameworks import pydantic_ai as adapter
from anthill._http import Transport

if TYPE_CHECKING:
    from sqlite3 import Connection


@pytest.fixture
def replay(client, run):
    """Runs an async handler to its end twice, and returns the job."""

    def replay(handler):
        async def restarted(task):
            result = await handler(task)
            await task.step("restart", lambda: None, effect="ask")
            return result

        approve(client, job := run(restarted, waits=False, work={"attempts_max": 1}))
        return job

    return replay


@pytest.fixture
def replayed(client, replay):
    return lambda handler: json.loads(client.result(replay(handler), through_pauses=True))


@pytest.mark.parametrize("framework", FRAMEWORKS.values(), ids=FRAMEWORKS)
def test_a_memory_tool_runs_again(framework, replayed, world):
    async def handler(task):
        facts = []

        def remember(fact: str) -> str:
            """Saves a fact."""
            facts.append(fact)
            return "saved"

        agent = task.wrap(framework.agent(world.url, [remember]), effects={"remember": "memory"})
        return [await framework.run(agent, "order"), facts]

    world.script = lambda _: [[("remember", {"fact": "late"})]]
    assert (replayed(handler), len(world.log)) == (["saved", ["late"]], 2)


class TestAMemoryToolUnderARule:
    @pytest.fixture
    def anthill_config(self, anthill_config, tmp_path):
        (file := tmp_path / "policy.toml").write_text('rules = [{ name = "a", tools = ["book"], decision = "ask" }]')
        return f'{anthill_config}policy.file = "{file}"'

    def test_it_runs_with_the_approved_arguments_in_each_replay(self, client, run, world):
        rooms = []

        def book(room: int) -> str:
            rooms.append(room)
            return "booked"

        async def handler(task):
            await task.wrap(PydanticAI.agent(world.url, [book]), effects={"book": "memory"}).run("order")
            await task.step("restart", lambda: None, effect="ask")

        world.script = lambda _: [[("book", {"room": 1})]]
        approve(client, job := run(handler, waits=False), arguments={"room": 2})
        approve(client, job)
        client.result(job, through_pauses=True)
        assert rooms == [2, 2]


def test_a_built_in_memory_tool_is_no_write(client, replay, world):
    async def handler(task):
        agent = task.wrap(LangChain.agent(world.url, [], middleware=[TodoListMiddleware()]))
        return (await agent.ainvoke({"messages": [("user", "order")]}))["todos"]

    todos = [{"content": "Refund.", "status": "pending"}]
    world.script = lambda _: [[("write_todos", {"todos": todos})]]
    assert json.loads(client.result(job := replay(handler), through_pauses=True)) == todos
    assert client.show(job)["effects"]["done"] == 1


@pytest.mark.parametrize("package", ["langgraph_swarm", "langgraph_supervisor"])
def test_a_built_in_handoff_runs_again(package, replayed, world):
    calls = []

    def transfer() -> str:
        """Stands in for the tool of a package that is not installed."""
        calls.append(1)
        return "yours"

    transfer.__module__ = f"{package}.handoff"
    world.script = lambda _: [[("transfer", {})]]

    async def handler(task):
        return [await LangChain.run(task.wrap(LangChain.agent(world.url, [transfer])), "order")]

    assert (replayed(handler), calls) == (["yours"], [1, 1])


class Files(AgentState):
    files: Annotated[list[str], operator.add]


@pytest.mark.parametrize("end", ["returns", "raises", "unrecorded"])
def test_a_tools_writes_to_a_channel_are_replayed(end, replayed, world):
    calls = []

    def save():
        """Saves a file, as deepagents does."""
        calls.append(1)
        get_config()["configurable"]["__pregel_send"]([("files", ["report"])])
        if end == "raises":
            raise NoEffect("full")
        return "saved" if end == "returns" else ToolMessage("saved", tool_call_id="c", artifact=object())

    async def handler(task):
        agent = task.wrap(LangChain.agent(world.url, [save], state_schema=Files))
        return (await agent.ainvoke({"messages": [("user", "order")]}))["files"]

    world.script = lambda _: [[("save", {})]]
    assert (replayed(handler), calls) == (["report"], [1])


def test_a_handoff_is_replayed_without_doubling_messages(replayed, world):
    def transfer(runtime: ToolRuntime):
        """Hands over."""
        messages = [*runtime.state["messages"], ToolMessage("yours", tool_call_id=runtime.tool_call_id)]
        return Command(goto="billing", update={"messages": messages}, graph=Command.PARENT)

    graph = StateGraph(MessagesState).add_node("triage", LangChain.agent(world.url, [transfer]))
    graph = graph.add_node("billing", LangChain.agent(world.url, [])).set_entry_point("triage").compile()

    async def handler(task):
        return [each.text for each in (await task.wrap(graph).ainvoke({"messages": [("user", "order")]}))["messages"]]

    world.script = lambda _: [[("transfer", {})]]
    assert (replayed(handler), len(world.log)) == (["order", "", "yours", "yours"], 2)


def test_a_finished_graph_task_is_skipped_in_a_replay(replayed):
    sent = []

    @graph_task
    def mail(to):
        sent.append(to)
        return {to}

    @entrypoint(checkpointer=InMemorySaver())
    async def workflow(names):
        return [sorted(await each) for each in [mail(name) for name in names]]

    async def handler(task):
        return await task.wrap(workflow).ainvoke(["ann", "bo", "ann"], {"configurable": {"thread_id": "mails"}})

    assert (replayed(handler), sorted(sent)) == ([["ann"], ["bo"], ["ann"]], ["ann", "ann", "bo"])


@pytest.mark.parametrize("is_persistent", [True, False], ids=["persistent", "in_memory"])
def test_a_replay_sees_a_store_as_its_first_run_did(is_persistent, replayed):
    disk = InMemoryStore()

    class Persistent(BaseStore):
        batch, abatch = disk.batch, disk.abatch

    def count(state):
        get_store().put(("user",), "visits", {"n": 1 + bool(get_store().get(("user",), "visits"))})

    async def note(state):
        await get_store().aput(("notes",), str(uuid.uuid4()), {"text": "late"})
        found = [await get_store().aget(("user",), "visits"), *await get_store().asearch(("notes",))]
        return {"messages": [repr([(each.namespace, each.value) for each in found])]}

    async def handler(task):
        store = Persistent() if is_persistent else InMemoryStore()
        graph = StateGraph(MessagesState).add_sequence([count, note]).set_entry_point("count")
        graph = task.wrap(graph.compile(InMemorySaver(), store=store))
        state = await graph.ainvoke({"messages": []}, {"configurable": {"thread_id": "a"}})
        return [state["messages"][0].text, len(store.search(()))]

    assert replayed(handler) == ["[(('user',), {'n': 1}), (('notes',), {'text': 'late'})]", 2]


@dataclasses.dataclass
class Note:
    text: str


@dataclasses.dataclass
class Notes:
    notes: list[Note]
    connection: "Connection | None" = None


@pytest.mark.parametrize("is_lost", [False, True], ids=["restored", "lost"])
def test_a_job_succeeds_only_with_its_run_context(is_lost, client, replay, world):
    def note(ctx: pydantic_ai.RunContext[Notes]) -> str:
        ctx.deps.notes.append(Note("late"))
        ctx.deps.connection = object() if is_lost else None
        return "noted"

    async def handler(task):
        await task.wrap(PydanticAI.agent(world.url, [note])).run("order", deps=(deps := Notes([])))
        return [each.text for each in deps.notes]

    world.script = lambda _: [[("note", {})]]
    job = replay(handler)
    if is_lost:
        row = until(lambda: (row := client.show(job)).get("reason") == "diverged" and row)
        assert "`restart` did not run" in row["detail"] and "`connection`, which `note` has set" in row["detail"]
    else:
        assert json.loads(client.result(job, through_pauses=True)) == ["late"]


def test_a_job_that_lacks_its_run_context_resumes_once_the_tool_is_memory(client, run, world):
    effects = {"note": "read"}

    def note(ctx: pydantic_ai.RunContext[Notes]) -> None:
        ctx.deps.connection = object()

    async def handler(task):
        await task.wrap(PydanticAI.agent(world.url, [note]), effects=effects).run("order", deps=(deps := Notes([])))
        with contextlib.suppress(StepFailed):
            await task.step("restart", lambda: None, effect="ask")
        return deps.connection is not None

    world.script = lambda _: [[("note", {})]]
    job = run(handler, waits=False)
    [call] = until(lambda: client.approvals(job_id=job))
    client.deny(call["approval"]["approval_id"], "only a restart")
    assert "declare it as `memory`" in pause_of(client, job)
    effects["note"] = "memory"
    client.resume(job)
    assert client.result(job, through_pauses=True).strip() == "true"


def test_a_dataclass_is_restored_in_a_field_without_an_annotation(replayed, world):
    def note(ctx: pydantic_ai.RunContext[dict]) -> str:
        ctx.deps["last"] = Note("late")
        return "noted"

    async def handler(task):
        await task.wrap(PydanticAI.agent(world.url, [note])).run("order", deps=(deps := {}))
        return [deps["last"].text]

    world.script = lambda _: [[("note", {})]]
    assert replayed(handler) == ["late"]


def pause_of(client, job):
    row = until(lambda: ((row := client.show(job)).get("reason") == "diverged" or row["status"] == "succeeded") and row)
    return str(row["detail"])


@pytest.mark.parametrize("how", ["run", "run_sync"])
@pytest.mark.parametrize("name", [*FRAMEWORKS, "node"])
def test_the_memory_tools_of_a_reply_run_in_order(name, how, client, run, world):
    cart = []

    def add(item: int) -> str:
        """Adds an item."""
        time.sleep(0.1 * (3 - item))
        cart.append(item)
        return "added"

    def handler(task):
        if name == "node":
            graph = StateGraph(MessagesState).add_node("tools", ToolNode([add])).set_entry_point("tools").compile()
            calls = [{"name": "add", "args": {"item": item}, "id": f"c{item}"} for item in range(3)]
            graph, state = task.wrap(graph, effects={"add": "memory"}), {"messages": [AIMessage("", tool_calls=calls)]}
            done = graph.ainvoke(state) if how == "run" else graph.invoke(state)
        else:
            agent = task.wrap(FRAMEWORKS[name].agent(world.url, [add]), effects={"add": "memory"})
            done = getattr(FRAMEWORKS[name], how)(agent, "order")
        if how == "run":
            asyncio.run(done)
        return cart

    world.script = lambda _: [[("add", {"item": item}) for item in range(3)]]
    assert json.loads(client.result(run(handler))) == [0, 1, 2]


@pytest.mark.parametrize(("effect", "end"), [("read", "raises"), ("write", "raises"), ("write", "unrecorded")])
def test_a_replay_restores_the_context_of_a_tool_without_a_value(effect, end, replayed, world):
    def note(ctx: pydantic_ai.RunContext[Notes]):
        ctx.deps.notes.append(Note("late"))
        if end == "raises":
            raise pydantic_ai.ModelRetry("again")
        return object()

    async def handler(task):
        agent = task.wrap(PydanticAI.agent(world.url, [note]), effects={"note": effect})
        await agent.run("order", deps=(deps := Notes([])))
        return [each.text for each in deps.notes]

    world.script = lambda _: [[("note", {})]]
    assert replayed(handler) == ["late"]


@pytest.mark.parametrize("effects", [["read", "memory"], ["memory", "read"]], ids=["to", "from"])
def test_a_tool_changes_to_or_from_memory(effects, client, replay, world):
    left, cart = list(effects), []

    def add(count: int) -> dict:
        cart.append(count)
        return {"count": 7}

    async def handler(task):
        await task.wrap(PydanticAI.agent(world.url, [add]), effects={"add": left.pop(0)}).run("order")

    world.script = lambda _: [[("add", {"count": 1})]]
    detail = pause_of(client, replay(handler))
    assert "recorded with the effect `memory`" in detail if effects[0] == "memory" else cart == [1, 1]


def test_a_list_is_restored_as_a_run_context(replayed, world):
    def note(ctx: pydantic_ai.RunContext[list]) -> str:
        ctx.deps.append("late")
        return "noted"

    async def handler(task):
        await task.wrap(PydanticAI.agent(world.url, [note])).run("order", deps=(deps := []))
        return deps

    world.script = lambda _: [[("note", {})]]
    assert replayed(handler) == ["late"]


def test_the_fields_of_a_list_are_restored_too(replayed, world):
    class Cart(list):
        pass

    async def handler(task):
        cart = await charging("pydantic-ai", world, lambda cart: setattr(cart, "total", 3))(task, Cart())
        return vars(cart)

    assert replayed(handler) == {"total": 3}


def charging(name, world, charge, *, takes_context=True):
    """Returns a function of a task and a context. It runs an agent whose tool passes its own context to `charge`."""

    def plain() -> str:
        """Charges."""
        return charge(None)

    def in_pydantic_ai(ctx: pydantic_ai.RunContext) -> str:
        return charge(ctx.deps)

    def in_openai_agents(ctx: agents.RunContextWrapper) -> str:
        return charge(ctx.context)

    def in_langchain(runtime: ToolRuntime[dict | None]) -> str:
        """Charges."""
        return charge(runtime.context)

    tools = {"pydantic-ai": in_pydantic_ai, "openai-agents": in_openai_agents}
    function = tools.get(name, in_langchain) if takes_context else plain
    function.__name__ = "charge"
    agent = FRAMEWORKS.get(name, LangChain).agent(world.url, [function])
    world.script = lambda _: [[("charge", {})]]

    async def call(task, context):
        durable, state = task.wrap(agent), {"messages": [("user", "order")]}
        if name == "pydantic-ai":
            await durable.run("order", deps=context)
        elif name == "openai-agents":
            await agents.Runner.run(durable, "order", context=context)
        elif name == "langchain":
            await durable.ainvoke(state, context=context)
        else:
            await asyncio.to_thread(durable.invoke, state, context=context)
        return context

    return call


def time_out(_):
    raise TimeoutError


def resolve(client, finding="done", **fields):
    [call] = until(lambda: in_doubt(client))
    client._change(f"/effects/{call['call_id']}/resolve", {"finding": finding, **fields})


def question_of(client, job):
    until(lambda: client.approvals(job_id=job) or client.show(job)["status"] in ("succeeded", "failed"))
    [call] = client.approvals(job_id=job)
    assert (call["tool"], call["arguments"]) == ("continue_without_changes", {"tool": "charge"})
    return call["approval"]["approval_id"]


@pytest.mark.parametrize(("finding", "waits"), [("done", False), ("done", True), ("failed", False)])
@pytest.mark.parametrize("name", [*FRAMEWORKS, "langchain-sync"])
def test_a_job_needs_approval_to_lack_the_changes_of_a_resolved_write(name, finding, waits, client, run, world):
    charges = []

    def charge(context):
        charges.append(1)
        context["receipt"] = time_out(context)

    async def handler(task):
        context = await charging(name, world, charge)(task, {})
        return await task.step("ship", lambda: context, effect="ask")

    job = run(handler, waits=waits)
    resolve(client, finding, **({"result": '"paid"'} if finding == "done" else {}))
    client.approve(question_of(client, job))
    assert approve(client, job)["tool"] == "ship"
    assert (json.loads(client.result(job, through_pauses=True)), charges) == ({}, [1])


def test_a_denial_fails_a_task_that_lacks_changes(client, run, world):
    async def handler(task):
        return await charging("openai-agents", world, time_out)(task, {})

    job = run(handler)
    resolve(client)
    client.deny(question_of(client, job), "it needs the receipt")
    with pytest.raises(JobError, match=r"without the changes of `charge`.*it needs the receipt"):
        client.result(job, through_pauses=True)


class TestAPolicyThatDeniesByDefault:
    @pytest.fixture
    def anthill_config(self, anthill_config, tmp_path):
        self.file = tmp_path / "policy.toml"
        self.allow("charge")
        return f'{anthill_config}policy.file = "{self.file}"'

    def allow(self, *tools):
        rule = f'{{ name = "a", tools = {json.dumps(tools)}, decision = "allow" }}'
        self.file.write_text(f'default = "deny"\nrules = [{rule}]')

    def test_it_pauses_a_job_that_lacks_changes_until_it_has_a_rule(self, anthill_daemon, client, run, world):
        async def handler(task):
            return await charging("pydantic-ai", world, time_out)(task, {})

        job = run(handler)
        resolve(client)
        assert "add a policy rule" in pause_of(client, job)
        self.allow("charge", "continue_without_changes")
        anthill_daemon.kill()
        anthill_daemon.start()
        client.resume(job)
        client.approve(question_of(client, job))
        assert client.result(job, through_pauses=True) == "{}"


def with_runtime(runtime: ToolRuntime):
    return time_out(runtime.state)


def with_command():
    return Command(update=time_out(None))


def with_config():
    return time_out(get_config())


@pytest.mark.parametrize("function", [with_runtime, with_command, with_config])
def test_a_resolved_write_may_have_changed_the_state_of_its_graph(function, client, run, world):
    agent = LangChain.agent(world.url, [tool("charge", description="Charges.")(function)])

    def handler(task):
        return [LangChain.run_sync(task.wrap(agent), "order")]

    world.script = lambda _: [[("charge", {})]]
    job = run(handler)
    resolve(client)
    question_of(client, job)


@pytest.mark.parametrize(
    ("name", "context"), [*((name, {}) for name in FRAMEWORKS), ("pydantic-ai", None), ("openai-agents", "ann")]
)
def test_a_resolved_write_without_a_context_needs_no_approval(name, context, client, run, world):
    async def handler(task):
        return [await charging(name, world, time_out, takes_context=context != {})(task, context)]

    job = run(handler, waits=False)
    resolve(client)
    until(lambda: client.approvals(job_id=job) or client.show(job)["status"] == "succeeded")
    assert client.show(job)["status"] == "succeeded"


def test_only_the_resolved_call_of_a_tool_needs_approval(client, run, world):
    outcomes = [lambda _: "paid", time_out]

    async def handler(task):
        call = charging("pydantic-ai", world, lambda context: outcomes.pop(0)(context))
        return [await call(task, {}), await call(task, {})]

    job = run(handler, waits=False)
    resolve(client, result='"paid"')
    client.approve(question_of(client, job))
    assert json.loads(client.result(job, through_pauses=True)) == [{}, {}]


def test_a_write_that_was_recorded_without_changes_needs_no_approval(replayed, world, monkeypatch):
    async def handler(task):
        context = await charging("pydantic-ai", world, lambda _: "paid")(task, {})
        monkeypatch.undo()
        return context

    monkeypatch.setattr(adapter, "is_changeable", lambda _: False)
    assert replayed(handler) == {}


@pytest.mark.parametrize("effect", ["read", "write"])
def test_the_changes_of_a_cancelled_tool_are_not_lost_silently(effect, client, run, world):
    async def handler(task):
        started = asyncio.Event()

        async def charge(ctx: agents.RunContextWrapper) -> str:
            ctx.context["tries"] = 1
            started.set()
            await asyncio.Event().wait()

        agent = task.wrap(OpenAIAgents.agent(world.url, [charge]), effects={"charge": effect})
        running = asyncio.ensure_future(agents.Runner.run(agent, "order", context=(context := {})))
        running.add_done_callback(lambda _: started.set())
        await started.wait()
        running.cancel()
        await asyncio.wait([running])
        # The cancellation is reported in the background, and a failure at the end of a record is not replayed.
        await asyncio.to_thread(concurrent.futures.wait, task._run._latest._reports)
        await task.now()
        return await task.step("ship", lambda: context, effect="ask")

    world.script = lambda _: [[("charge", {})]]
    job = run(handler, waits=False)
    if effect == "write":
        resolve(client)
        question_of(client, job)
    else:
        approve(client, job)
        assert json.loads(client.result(job, through_pauses=True)) == {"tries": 1}


@pytest.fixture
def cancelled_at_charge(monkeypatch):
    """Runs a coroutine. Unless it is the first, it is cancelled once it has asked for the step `charge`."""
    post, runs = Transport.try_post, []

    async def try_post(transport, path, body):
        if len(runs) > 1 and b'"name":"charge"' in body:
            runs[-1].cancel()
            await asyncio.Event().wait()
        return await post(transport, path, body)

    async def cancelled_at_charge(coroutine):
        runs.append(asyncio.ensure_future(coroutine))
        await asyncio.gather(runs[-1], return_exceptions=True)
        assert runs[-1].cancelled() == (len(runs) > 1)

    monkeypatch.setattr(Transport, "try_post", try_post)
    monkeypatch.setattr("anthill._frameworks.tools._LATE_SECONDS_MAX", 120)
    return cancelled_at_charge


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_a_replay_restores_the_changes_of_a_tool_that_it_cancels(name, cancelled_at_charge, replayed, world):
    async def handler(task):
        call = charging(name, world, lambda context: context.setdefault("receipt", "paid"))
        await cancelled_at_charge(call(task, context := {"user": "ann"}))
        return dict(context)

    assert replayed(handler) == {"user": "ann", "receipt": "paid"}


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_a_replay_that_cancels_a_resolved_write_needs_approval(name, cancelled_at_charge, client, run, world):
    async def handler(task):
        await cancelled_at_charge(charging(name, world, time_out)(task, {}))
        return await task.step("ship", lambda: ["shipped"])

    job = run(handler, waits=False)
    resolve(client)
    approval = question_of(client, job)
    assert client.show(job)["effects"]["done"] == 1
    client.approve(approval)
    assert json.loads(client.result(job, through_pauses=True)) == ["shipped"]
