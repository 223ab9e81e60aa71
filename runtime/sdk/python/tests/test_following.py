"""Everything that a task's agents call is a step, whichever object makes the call."""

import asyncio
import dataclasses
import json
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import agents
import httpx2
import openai
import pydantic_ai
import pytest
from example_agents import (
    FRAMEWORKS,
    ForeignChatModel,
    ForeignModel,
    LangChain,
    OpenAIAgents,
    PydanticAI,
    handler_of,
    shop_tools,
)
from langchain.agents import create_agent
from langchain.agents.middleware import before_model
from langchain_core.tools import tool
from langchain_openai import ChatOpenAI
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import MessagesState, StateGraph
from langgraph.types import Command, interrupt
from mock_world import approve, call_shop, until
from pydantic_ai.direct import model_request
from pydantic_ai.models.wrapper import WrapperModel

from anthill import LeaseLost
from anthill._lease import Lease

each_framework = pytest.mark.parametrize("framework", FRAMEWORKS.values(), ids=FRAMEWORKS)
each_way = pytest.mark.parametrize("waits", [True, False], ids=["in place", "replayed"])


def refund_of(order):
    return [("refund", {"order": order, "amount": 3})]


def assert_all_recorded(client, job, world, calls):
    assert [point for _, point, _ in world.log if point.startswith("/")] == []
    assert sum(point.startswith("model") for _, point, _ in world.log) == calls
    assert client.show(job)["spent"]["tokens_out"] == 100 * calls


@each_framework
@pytest.mark.parametrize(("effects", "waits"), [({}, True), ({"delegate": "read"}, False)], ids=["write", "read"])
def test_an_agent_inside_a_tool_needs_its_approval(framework, effects, waits, client, run, world):
    inner = framework.agent(world.url, shop_tools(world.url))

    async def delegate(input: str) -> str:
        """Asks a colleague."""
        return await framework.run(inner, input)

    world.script = lambda order: [[("delegate", {"input": "inner"})] if order == "order" else refund_of(order)]
    handler = handler_of(framework, framework.agent(world.url, [delegate]), refund="ask", **effects)
    job = run(handler, waits=waits)
    assert client.wait(job)["status"] == "paused"
    assert world.bodies("refund") == []
    approve(client, job)
    assert client.result(job, through_pauses=True) == "refunded 3"
    assert len(world.bodies("refund")) == 1
    assert_all_recorded(client, job, world, 4)


@each_framework
def test_a_budget_that_runs_out_within_a_write_leaves_it_open(framework, client, run, world):
    inner, calls = framework.agent(world.url, []), []

    async def delegate(input: str) -> str:
        """Asks a colleague."""
        calls.append(input)
        return await framework.run(inner, input)

    world.script = lambda _: [[("delegate", {"input": "inner"})]]
    handler = handler_of(framework, framework.agent(world.url, [delegate]))
    job = run(handler, budget={"tokens_out": 100}, work={"answer_tokens_max": 100})
    assert (client.wait(job)["reason"], calls) == ("budget_exhausted:tokens_out", ["inner"])
    client.resume(job, budget={"tokens_out": 1000})
    assert (client.result(job, through_pauses=True, timeout=60), calls) == ("echo inner", ["inner"])
    assert_all_recorded(client, job, world, 3)


@pytest.mark.parametrize("framework", [OpenAIAgents, LangChain])
def test_a_frameworks_own_subagent_is_replayed_like_any_agent(framework, client, run, world):
    inner = framework.agent(world.url, shop_tools(world.url))

    def task(input: str) -> str:
        """Asks a colleague."""
        return framework.run_sync(inner, input)

    task.__module__ = "deepagents.middleware.subagents"
    outer = framework.agent(world.url, [task if framework is LangChain else inner.as_tool("task", "Asks.")])
    world.script = lambda order: [[("task", {"input": "inner"})] if order == "order" else refund_of(order)]
    approve(client, job := run(handler_of(framework, outer, refund="ask"), waits=False))
    assert client.result(job, through_pauses=True) == "refunded 3"
    assert_all_recorded(client, job, world, 4)


def test_guardrails_threads_and_other_frameworks_belong_to_the_task(client, run, world):
    screening = PydanticAI.agent(world.url, [])
    pool = ThreadPoolExecutor(1)

    @agents.input_guardrail
    async def screen(context, agent, text):
        thread = threading.Thread(target=PydanticAI.run_sync, args=(screening, "thread"))
        thread.start()
        await asyncio.get_running_loop().run_in_executor(pool, PydanticAI.run_sync, screening, "pool")
        await asyncio.to_thread(thread.join)
        return agents.GuardrailFunctionOutput(None, False)

    job = run(handler_of(OpenAIAgents, OpenAIAgents.agent(world.url, [], input_guardrails=[screen])))
    assert client.result(job) == "echo order"
    assert_all_recorded(client, job, world, 3)
    pool.submit(httpx2.post, f"{world.url}/own/responses", json={"model": "own", "input": "Hi"}).result()
    assert world.points(None) == ["/own/responses"]


def test_an_agent_stops_when_its_handler_has_finished_without_it(client, run, world):
    started, finished, outcome = threading.Event(), threading.Event(), Future()

    @before_model
    def dawdle(state, runtime):
        started.set()
        finished.wait(120)

    agent = LangChain.agent(world.url, shop_tools(world.url), middleware=[dawdle])

    def run_agent():
        try:
            outcome.set_result(LangChain.run_sync(agent, "order"))
        except BaseException as error:
            outcome.set_result(error)

    def handler(task) -> str:
        task.wrap(agent)
        threading.Thread(target=run_agent).start()
        started.wait(120)
        return "timed out"

    client.result(run(handler))
    finished.set()
    assert isinstance(outcome.result(120), LeaseLost) and world.log == []


def test_parallel_tools_restore_their_context_in_the_order_in_which_they_ended(client, run, world):
    async def add(ctx: pydantic_ai.RunContext[dict], item: str) -> str:
        while item == "late" and not ctx.deps["cart"]:
            await asyncio.sleep(0.01)
        ctx.deps["cart"].append(item)
        return item

    async def handler(task, prompt):
        agent = task.wrap(PydanticAI.agent(world.url, [add]), effects={"add": "read"})
        await agent.run(prompt, deps=(deps := {"cart": []}))
        return await task.step("checkout", lambda: deps["cart"], effect="ask")

    world.script = lambda _: [[("add", {"item": "late"}), ("add", {"item": "early"})]]
    approve(client, job := run(handler, waits=False))
    assert json.loads(client.result(job, through_pauses=True)) == ["early", "late"]


def test_another_service_with_the_same_path_is_left_alone(client, run, world):
    def handler(task):
        task.wrap(PydanticAI.agent(world.url, []))
        return httpx2.post(f"{world.url}/sms/messages", json={"to": "1", "body": "Hi"}).status_code

    assert (client.result(run(handler)), world.points(None)) == ("200", ["/sms/messages"])


def test_agents_keep_their_models_without_a_key_and_whatever_their_provider(client, run, world):
    async def handler(task, prompt):
        for framework, agent in [
            (PydanticAI, pydantic_ai.Agent("openai:small", defer_model_check=True)),
            (PydanticAI, pydantic_ai.Agent("google:medium", defer_model_check=True)),
            (OpenAIAgents, agents.Agent(name="writer", model="large")),
            (OpenAIAgents, agents.Agent(name="writer", model="litellm/mock/other")),
            (LangChain, create_agent(ForeignChatModel())),
        ]:
            assert await framework.run(task.wrap(agent), prompt) == "echo order"

    client.result(run(handler, model=None, work={"attempts_max": 1}))
    asked = [body["model"] for body in world.bodies("model0")]
    assert asked == ["small", "medium", "large", "other", "ForeignChatModel"]


def test_a_stream_arrives_as_it_is_produced_and_a_refusal_can_be_caught(client, run, world):
    async def handler(task):
        model = task.wrap(ChatOpenAI(model="own", base_url=f"{world.url}/own", api_key="own"))
        async for chunk in model.astream("slow"):
            if chunk.text:
                world.release()
        with pytest.raises(openai.BadRequestError) as caught:
            await model.ainvoke("too long")
        return caught.value.code

    world.hold("end of stream")
    assert "context_length_exceeded" in client.result(run(handler, work={"attempts_max": 1}), timeout=120)


@dataclasses.dataclass
class Customer:
    number: int


@dataclasses.dataclass
class Context:
    customer: Customer | None = None
    connection: object = None


def context_handler(framework, world, lookup):
    def with_context(function):
        if framework is PydanticAI:

            def call(ctx: pydantic_ai.RunContext[Context]) -> str:
                return function(ctx.deps)
        else:

            def call(ctx: agents.RunContextWrapper[Context]) -> str:
                return function(ctx.context)

        call.__name__ = function.__name__
        return call

    def refund(context):
        return call_shop(world.url, "refund", "order", amount=context.customer.number)

    world.script = lambda _: [[("lookup", {})], [("refund", {})]]
    agent = framework.agent(world.url, [with_context(lookup), with_context(refund)])

    async def handler(task, prompt) -> str:
        task.wrap(agent, effects={"lookup": "read", "refund": "ask"})
        if framework is PydanticAI:
            return (await agent.run(prompt, deps=Context())).output
        return (await agents.Runner.run(agent, prompt, context=Context())).final_output

    return handler


@pytest.mark.parametrize("framework", [PydanticAI, OpenAIAgents])
def test_a_replay_restores_the_run_context_or_pauses(framework, client, run, world):
    def lookup(context):
        context.customer = Customer(7)
        context.connection = connection
        return "found"

    connection = None
    approve(client, job := run(context_handler(framework, world, lookup), waits=False))
    assert client.result(job, through_pauses=True) == "found | refunded 7"

    connection = object()
    approve(client, job := run(context_handler(framework, world, lookup)))
    assert client.result(job, through_pauses=True) == "found | refunded 7"

    approve(client, job := run(context_handler(framework, world, lookup), waits=False))
    row = until(lambda: (row := client.show(job)).get("reason") == "diverged" and row)
    assert "`connection`, which `lookup` has set" in row["detail"] and len(world.bodies("refund")) == 2


@pytest.mark.parametrize("store", ["file", "memory"])
def test_a_chat_with_a_session_is_replayed(store, client, run, world, tmp_path):
    agent, sessions = OpenAIAgents.agent(world.url, shop_tools(world.url)), []
    world.script = lambda order: [[], [("search", {"order": order, "page": 1})], refund_of(order)]

    async def handler(task, prompt) -> str:
        sessions.append(session := agents.SQLiteSession("chat", tmp_path / "chat" if store == "file" else ":memory:"))
        await agents.Runner.run(task.wrap(agent.clone(tools=[]), effects={"refund": "ask"}), prompt, session=session)
        return (await agents.Runner.run(agent, "My money, please.", session=session)).final_output

    approve(client, job := run(handler, waits=False))
    assert client.result(job, through_pauses=True) == "page 1 | refunded 3"
    said = [item["content"] for item in asyncio.run(sessions[-1].get_items()) if item.get("role") == "user"]
    assert (said, len(sessions)) == (["order", "My money, please."], 2)
    assert_all_recorded(client, job, world, 4)


@each_way
@pytest.mark.parametrize("trim", ["clear", "pop"])
def test_a_trimmed_session_is_replayed(trim, waits, client, run, world, tmp_path):
    agent = OpenAIAgents.agent(world.url, shop_tools(world.url))
    session = agents.SQLiteSession("chat", tmp_path / "chat")
    asyncio.run(session.add_items([{"role": "user", "content": text} for text in ["one", "two", "three"]]))

    async def handler(task, prompt) -> str:
        task.wrap(agent, effects={"refund": "ask"})
        if trim == "pop":
            await session.pop_item()
        else:
            kept = await session.get_items(2)
            await session.clear_session()
            await session.add_items(kept)
        return (await agents.Runner.run(agent, prompt, session=session)).final_output

    world.script = lambda order: [refund_of(order)]
    approve(client, job := run(handler, waits=waits))
    assert client.result(job, through_pauses=True) == "refunded 3"
    stored = [item.get("type") or item["content"] for item in asyncio.run(session.get_items())]
    kept = ["one", "two"] if trim == "pop" else ["two", "three"]
    assert stored == [*kept, "order", "function_call", "function_call_output", "message"]
    assert_all_recorded(client, job, world, 2)


@each_way
def test_a_graph_with_a_checkpointer_an_interrupt_and_its_own_tool_node(waits, client, run, world):
    @tool
    def confirm(order: str) -> str:
        """Asks the customer."""
        return interrupt(f"Refund {order}?")

    tools = {each.name: each for each in [confirm, *map(tool, shop_tools(world.url))]}
    model = ChatOpenAI(model="own", base_url=f"{world.url}/own", api_key="own").bind_tools(list(tools.values()))

    def act(state):
        return {"messages": [tools[call["name"]].invoke(call) for call in state["messages"][-1].tool_calls]}

    graph = StateGraph(MessagesState).set_entry_point("think").add_node(act).add_edge("act", "think")
    graph.add_node("think", lambda state: {"messages": [model.invoke(state["messages"])]})
    graph.add_conditional_edges("think", lambda state: "act" if state["messages"][-1].tool_calls else "__end__")
    graph = graph.compile(InMemorySaver())

    def handler(task, prompt):
        config = {"configurable": {"thread_id": "chat"}}
        state = task.wrap(graph, effects={"refund": "ask"}).invoke({"messages": [("user", prompt)]}, config)
        if "__interrupt__" in state:
            state = graph.invoke(Command(resume=state["__interrupt__"][0].value + " Yes."), config)
        return [message.text for message in state["messages"] if message.text]

    first = ["order", "Refund order? Yes.", "refunded 3", "Refund order? Yes. | refunded 3"]
    world.script = lambda order: [[("confirm", {"order": order})], refund_of(order)]
    approve(client, job := run(handler, waits=waits))
    assert json.loads(client.result(job, through_pauses=True)) == first
    assert_all_recorded(client, job, world, 3)

    world.script = lambda order: [[], [], [], refund_of(order)]
    approve(client, job := run(handler, "again", waits=waits))
    assert json.loads(client.result(job, through_pauses=True))[:-1] == [*first, "again", "refunded 3"]
    assert client.show(job)["spent"]["tokens_out"] == 200


def test_a_replay_pauses_if_its_checkpointer_has_lost_the_earlier_turns(client, run, world):
    saver = InMemorySaver()

    def handler(task, prompt):
        graph = task.wrap(LangChain.agent(world.url, [], checkpointer=saver))
        graph.invoke({"messages": [("user", prompt)]}, {"configurable": {"thread_id": "chat"}})
        task.step("confirm", lambda: None, effect=prompt)

    client.result(run(handler, "read"))
    client.wait(job := run(handler, "ask", waits=False))
    saver = InMemorySaver()
    approve(client, job)
    row = until(lambda: (row := client.show(job)).get("reason") == "diverged" and row)
    assert "use a persistent" in row["detail"] and len(world.log) == 2


def test_a_deferred_tool_of_pydantic_ai_is_replayed(client, run, world):
    def pay(ctx: pydantic_ai.RunContext) -> str:
        if not ctx.tool_call_approved:
            raise pydantic_ai.ApprovalRequired({"amount": 3})
        return "paid"

    agent = PydanticAI.agent(world.url, [pay], output_type=[str, pydantic_ai.DeferredToolRequests])

    async def handler(task, prompt):
        first = await task.wrap(agent).run(prompt)
        await task.step("confirm", lambda: None, effect="ask")
        results = pydantic_ai.DeferredToolResults(approvals=dict.fromkeys(first.output.metadata, True))
        second = await agent.run(message_history=first.all_messages(), deferred_tool_results=results)
        return [*first.output.metadata.values(), second.output]

    world.script = lambda _: [[("pay", {})]]
    approve(client, job := run(handler, waits=False))
    assert json.loads(client.result(job, through_pauses=True)) == [{"amount": 3}, "paid"]


MCP_SERVER = """
from mcp.server import MCPServer

server = MCPServer("shop")

@server.tool()
def refund(order: str, amount: int) -> str:
    return f"refunded {amount}"

server.run()
"""


def test_the_tools_of_an_mcp_server_are_steps(client, run, world):
    async def handler(task, prompt) -> str:
        params = {"command": sys.executable, "args": ["-c", MCP_SERVER]}
        async with agents.mcp.MCPServerStdio(params, client_session_timeout_seconds=120) as server:
            agent = OpenAIAgents.agent(world.url, [], mcp_servers=[server])
            return await OpenAIAgents.run(task.wrap(agent, effects={"refund": "ask"}), prompt)

    world.script = lambda order: [refund_of(order)]
    approve(client, job := run(handler), arguments={"order": "order", "amount": 2})
    assert "refunded 2" in client.result(job, through_pauses=True)


def test_a_store_that_rewrites_itself_is_replayed(client, run, world, tmp_path):
    class Rewriting(agents.SQLiteSession):
        async def add_items(self, items):
            kept = await super().get_items() + items
            await super().clear_session()
            await super().add_items(kept)

    agent = OpenAIAgents.agent(world.url, shop_tools(world.url))
    session = Rewriting("chat", tmp_path / "chat")

    async def handler(task, prompt) -> str:
        durable = task.wrap(agent, effects={"refund": "ask"})
        return (await agents.Runner.run(durable, prompt, session=session)).final_output

    world.script = lambda order: [refund_of(order)]
    approve(client, job := run(handler, waits=False))
    assert client.result(job, through_pauses=True) == "refunded 3"
    assert len(asyncio.run(session.get_items())) == 4


def test_the_code_of_a_model_that_extends_or_wraps_openais_runs(client, run, world):
    seen = []

    class Extending(agents.OpenAIChatCompletionsModel):
        async def get_response(self, **request):
            seen.append("extending")
            return await super().get_response(**request)

    class Wrapping(agents.Model):
        stream_response = None

        def __init__(self):
            self.inner = Extending("own", openai.AsyncOpenAI(base_url=f"{world.url}/own", api_key="own"))

        async def get_response(self, **request):
            seen.append("wrapping")
            return await self.inner.get_response(**request)

    world.script = lambda order: []
    client.result(job := run(handler_of(OpenAIAgents, agents.Agent("own", model=Wrapping()))))
    assert seen == ["wrapping", "extending"]
    assert_all_recorded(client, job, world, 1)


def test_a_direct_request_to_a_foreign_model_keeps_its_wrapper_and_names_its_provider(client, run, world, monkeypatch):
    seen = []
    call_model = Lease.acall_model
    monkeypatch.setattr(
        Lease, "acall_model", lambda *args: seen.append(args[3]["anthill-provider"]) or call_model(*args)
    )

    class Wrapping(WrapperModel):
        async def request(self, *args):
            seen.append("wrapping")
            return await super().request(*args)

    async def handler(task, prompt) -> str:
        task.wrap(PydanticAI.agent(world.url, []))
        for model in "groq:llama", Wrapping(ForeignModel()):
            await model_request(model, [pydantic_ai.ModelRequest.user_text_prompt(prompt)])
        return "done"

    world.script = lambda order: []
    client.result(job := run(handler))
    assert seen[:2] == ["groq.anthill.invalid", "wrapping"]
    assert_all_recorded(client, job, world, 2)
