import asyncio
import functools
import json
import os
import pkgutil
import time
import types
from concurrent.futures import ThreadPoolExecutor

import agents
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
    graph_handler,
    handler_of,
    shop_tools,
)
from langchain.agents.middleware import before_model
from langchain.tools import ToolRuntime
from langchain_core.messages import ToolMessage
from langchain_core.tracers.langchain import wait_for_all_tracers
from langgraph.graph import MessagesState, StateGraph
from langgraph.types import Command
from mock_world import approve, in_doubt, until
from packaging.version import Version

from anthill import JobError, NoEffect

ANSWER = "page 1 | refunded 10 | page 2"
ALL_POINTS = ["model0", "model1", "model2", "refund", "search1", "search2"]
ONCE = {"attempts_max": 1}

each_framework = pytest.mark.parametrize("framework", FRAMEWORKS.values(), ids=FRAMEWORKS)


@each_framework
def test_one_agent_serves_async_sync_and_streamed_tasks_at_once(framework, client, run, world):
    agent = framework.agent(world.url, shop_tools(world.url))

    def blocking(task, prompt) -> str:
        return framework.run_sync(task.wrap(agent), prompt)

    async def streamed(task, prompt) -> str:
        return await framework.stream(task.wrap(agent, effects={"search": "read"}), prompt)

    handlers = {"async": handler_of(framework, agent, search="read"), "sync": blocking, "stream": streamed}
    jobs = {order: run(handler, order, work=ONCE) for order, handler in handlers.items()}
    for order, job in jobs.items():
        assert client.result(job) == ANSWER
        assert sorted(world.points(order)) == ALL_POINTS
        assert client.show(job)["spent"]["tokens_out"] == 300
        # A tool that is not declared is a write.
        assert client.show(job)["effects"]["done"] == (3 if order == "sync" else 1)
    assert world.points(None) == []
    # Outside a task, the agent calls its own provider, which has no answer.
    with pytest.raises(Exception):  # noqa: B017
        framework.run_sync(agent, "outside")
    assert world.points(None)[0].startswith("/own/")


@each_framework
def test_the_model_reads_an_edit_and_a_denial(framework, client, run, world):
    handler = handler_of(framework, framework.agent(world.url, shop_tools(world.url)), search="read", refund="ask")
    edited, denied = run(handler, "edited"), run(handler, "denied")
    approve(client, edited, arguments={"order": "edited", "amount": 4})
    [call] = until(lambda: client.approvals(job_id=denied))
    client.deny(call["approval"]["approval_id"], "worn for years")
    assert "refunded 4\n\n" in client.result(edited, through_pauses=True)
    assert "worn for years" in client.result(denied, through_pauses=True)
    assert world.bodies("refund") == [{"order": "edited", "amount": 4}]
    assert len(world.bodies("model0")) == 2


@each_framework
def test_a_tool_that_raises_is_in_doubt_unless_it_had_no_effect(framework, client, run, world):
    def refund(order: str, amount: int) -> str:
        """Refunds an order."""
        raise NoEffect("card declined") if order == "declined" else OSError("connection reset")

    world.script = lambda order: [[("refund", {"order": order, "amount": 1})]]
    handler = handler_of(framework, framework.agent(world.url, [refund]))
    assert client.result(run(handler, "declined")) == "the call had no effect: card declined"
    job = run(handler, "reset")
    assert [call["job_id"] for call in until(lambda: in_doubt(client))] == [job]
    assert world.points("reset") == ["model0"]


def test_a_budget_stops_each_framework(client, run, world):
    for name, framework in FRAMEWORKS.items():
        handler = handler_of(framework, framework.agent(world.url, shop_tools(world.url)), search="read")
        job = run(handler, name, budget={"tokens_out": 200}, work={"answer_tokens_max": 100})
        row = client.wait(job)
        assert row["status"] == "paused" and row["spent"]["tokens_out"] <= 200
        client.resume(job, budget={"tokens_out": 1000})
        assert client.result(job, through_pauses=True) == ANSWER
        assert [world.points(name).count(point) for point in ALL_POINTS[:4]] == [1] * 4


def test_what_cannot_be_recorded_is_refused(client, run, world):
    url, tools = world.url, shop_tools(world.url)
    shell = agents.LocalShellTool(lambda request: "")
    foreign = ForeignChatModel()
    graph = StateGraph(MessagesState).add_node("model", lambda state: foreign.invoke("Hi")).set_entry_point("model")
    cases = [
        (PydanticAI, PydanticAI.agent(url, tools), {"refund": "maybe"}, "invalid effect"),
        (PydanticAI, object(), {}, "cannot wrap"),
        (OpenAIAgents, OpenAIAgents.agent(url, [agents.WebSearchTool()]), {}, "`web_search` may change the price"),
        (OpenAIAgents, OpenAIAgents.agent(url, [shell]), {}, "LocalShellTool"),
        (LangChain, LangChain.agent(url, [{"type": "web_search"}]), {}, "`web_search` may change the price"),
        (LangChain, graph.compile(), {}, "cannot record the calls of a ForeignChatModel"),
    ]
    for framework, agent, effects, message in cases:
        with pytest.raises(JobError, match=message):
            client.result(run(handler_of(framework, agent, **effects), work=ONCE))
    assert world.log == []


@pytest.mark.parametrize("name", ["AnthropicBedrock", "AsyncAnthropicBedrock", "AnthropicVertex"])
def test_a_client_for_bedrock_or_vertex_is_refused(name, client, run):
    # Like the real ones, whose package is not installed, it has the same base as `Anthropic` but does not extend that.
    cloud = type(name, (type("BaseClient", (), {"__module__": "anthropic"}),), {"__module__": "anthropic"})
    with pytest.raises(JobError, match=f"cannot wrap a {name}"):
        client.result(run(lambda task: task.wrap(cloud()), work=ONCE))


@each_framework
def test_a_misspelt_effect_stops_the_task_before_an_undeclared_write(framework, client, run, world):
    handler = handler_of(framework, framework.agent(world.url, shop_tools(world.url)), search="read", refnud="ask")
    with pytest.raises(JobError, match="`effects` names"):
        client.result(run(handler))
    assert world.bodies("refund") == []


@each_framework
def test_a_pattern_declares_the_tools_that_are_not_named(framework, client, run, world):
    effects = {"*": "ask", "re*d": "ask", "search": "read"}
    job = run(handler_of(framework, framework.agent(world.url, shop_tools(world.url)), **effects))
    assert approve(client, job)["tool"] == "refund"
    client.result(job, through_pauses=True)


@pytest.mark.parametrize(
    ("effects", "message"),
    [
        ({"search": "read", "ref.*": "ask"}, "`effects` names"),
        ({"*": "read", "refnud": "ask"}, "`effects` names"),
        ({"*": "read", "ref*": "ask"}, "give `refund` different effects"),
    ],
    ids=["unmatched", "misspelt", "conflict"],
)
@each_framework
def test_a_doubtful_pattern_stops_the_task(framework, effects, message, client, run, world):
    with pytest.raises(JobError, match=message):
        client.result(run(handler_of(framework, framework.agent(world.url, shop_tools(world.url)), **effects)))
    assert world.bodies("refund") == []


def test_pydantic_ai_replays_retries_and_tool_returns(client, run, world):
    calls = []

    def pay(amount: int):
        calls.append(amount)
        if amount > 5:
            raise pydantic_ai.ModelRetry("too much")
        return pydantic_ai.ToolReturn("paid", metadata={"receipt": 7})

    async def handler(task, prompt):
        result = await task.wrap(PydanticAI.agent(world.url, [pay])).run(prompt)
        await task.step("restart", lambda: None, effect="ask")
        parts = [part for message in result.all_messages() for part in message.parts]
        is_retry = parts[2].part_kind == "retry-prompt" or parts[2].outcome == "retried"
        return [is_retry, parts[2].content, parts[4].content, parts[4].metadata]

    world.script = lambda _: [[("pay", {"amount": 9})], [("pay", {"amount": 5})]]
    approve(client, job := run(handler, waits=False))
    assert json.loads(client.result(job, through_pauses=True)) == [True, "too much", "paid", {"receipt": 7}]
    assert (calls, len(world.log)) == ([9, 5], 3)


@pytest.mark.skipif(Version(pydantic_ai.__version__) < Version("2.79"), reason="the framework refuses it in a step")
def test_pydantic_ai_replays_what_a_failed_tool_enqueued(client, run, world):
    def pay(ctx: pydantic_ai.RunContext):
        ctx.enqueue("Mind the limit.")
        raise pydantic_ai.ModelRetry("too much")

    async def handler(task, prompt):
        await task.wrap(PydanticAI.agent(world.url, [pay])).run(prompt)
        return await task.step("restart", lambda: "done", effect="ask")

    world.script = lambda _: [[("pay", {})]]
    approve(client, job := run(handler, waits=False))
    assert "done" in client.result(job, through_pauses=True)
    [body] = world.bodies("model1")
    assert body["messages"][-1]["content"] == "Mind the limit."


def test_pydantic_ai_records_a_toolset_without_an_id_that_a_run_adds(client, run, world):
    async def handler(task, prompt) -> str:
        agent = task.wrap(pydantic_ai.Agent(), effects={"refund": "ask"})
        return (await agent.run(prompt, toolsets=[pydantic_ai.FunctionToolset(shop_tools(world.url))])).output

    approve(client, job := run(handler, waits=False))
    assert client.result(job, through_pauses=True) == ANSWER
    assert sorted(world.points("order")) == ALL_POINTS


@pytest.mark.parametrize("way", ["hook", "override"])
def test_pydantic_ai_records_a_model_that_replaces_the_agents_own(way, client, run, world):
    def replace_model(ctx, request_context):
        request_context.model = ForeignModel()
        return request_context

    hooks = pydantic_ai.capabilities.Hooks(before_model_request=replace_model)
    agent = PydanticAI.agent(world.url, [], capabilities=[hooks] * (way == "hook"))

    async def handler(task, prompt) -> str:
        with agent.override(**{"model": ForeignModel()} if way == "override" else {}):
            return await PydanticAI.run(task.wrap(agent), prompt)

    assert client.result(run(handler, work=ONCE)) == "echo order"


def test_pydantic_ai_timeout_of_a_write_is_in_doubt(client, run, world):
    async def pay():
        await asyncio.Event().wait()

    world.script = lambda _: [[("pay", {})]]
    run(handler_of(PydanticAI, PydanticAI.agent(world.url, [pydantic_ai.Tool(pay, timeout=0.01)])))
    assert until(lambda: in_doubt(client))[0]["tool"] == "pay"


def test_pydantic_ai_structured_output(client, run, world):
    async def handler(task, prompt):
        return (await task.wrap(PydanticAI.agent(world.url, [], output_type=int)).run(prompt)).output

    world.script = lambda _: [[("final_result", {"response": 42})]]
    assert client.result(run(handler, work=ONCE)) == "42"


@pytest.mark.parametrize("link", [lambda agent: agent, agents.handoff], ids=["agent", "handoff"])
def test_openai_agents_follows_handoffs(link, client, run, world):
    billing = OpenAIAgents.agent(world.url, shop_tools(world.url), name="billing")
    triage = OpenAIAgents.agent(world.url, [], handoffs=[link(billing)])
    billing.handoffs.append(link(triage))
    world.script = lambda order: [[("transfer_to_billing", {})], [("refund", {"order": order, "amount": 3})]]
    approve(client, job := run(handler_of(OpenAIAgents, triage, refund="ask"), waits=False))
    assert client.result(job, through_pauses=True).endswith("refunded 3")
    assert [point for _, point, _ in world.log] == ["model0", "model1", "refund", "model2"]


def test_openai_agents_ignores_a_model_in_the_run_config_only_within_a_task(client, run, world):
    agent = OpenAIAgents.agent(world.url, [])
    configured = openai.AsyncOpenAI(base_url=f"{world.url}/v1", api_key="own")
    config = agents.RunConfig(model=agents.OpenAIChatCompletionsModel("configured", configured))

    async def handler(task, prompt) -> str:
        return (await agents.Runner.run(task.wrap(agent), prompt, run_config=config)).final_output

    assert client.result(run(handler)) == "echo order"
    asyncio.run(agents.Runner.run(agent, "order", run_config=config))
    assert [body["model"] for body in world.bodies("model0")] == ["model", "configured"]


def test_a_hand_built_graph_is_replayed(client, run, world):
    approve(client, job := run(graph_handler(world.url, search="read", refund="ask"), waits=False))
    assert client.result(job, through_pauses=True) == ANSWER
    assert [world.points("order").count(point) for point in ALL_POINTS[:4]] == [1] * 4
    assert world.points(None) == []


@each_framework
def test_hooks_run_again_in_a_replay(framework, client, run, world):
    calls = []

    def hook(first, second=None):
        calls.append(1)

    class Hooks(agents.AgentHooks):
        async def on_start(self, context, agent):
            hook(context)

    options = {
        PydanticAI: {"capabilities": [pydantic_ai.capabilities.Hooks(before_run=lambda ctx: hook(ctx))]},
        OpenAIAgents: {"hooks": Hooks()},
        LangChain: {"middleware": [before_model(hook)]},
    }

    async def handler(task, prompt) -> str:
        text = await framework.run(task.wrap(framework.agent(world.url, [], **options[framework])), prompt)
        await task.step("restart", lambda: None, effect="ask")
        return text

    approve(client, job := run(handler, waits=False))
    assert (client.result(job, through_pauses=True), len(calls), len(world.log)) == ("echo order", 2, 1)


def test_langchain_replays_commands(client, run, world):
    calls = []

    def note(runtime: ToolRuntime):
        """Updates the state."""
        calls.append(1)
        return Command(update={"messages": [ToolMessage("noted", tool_call_id=runtime.tool_call_id)]})

    async def handler(task, prompt) -> str:
        text = await LangChain.run(task.wrap(LangChain.agent(world.url, [note])), prompt)
        await task.step("restart", lambda: None, effect="ask")
        return text

    world.script = lambda _: [[("note", {})]]
    approve(client, job := run(handler, waits=False))
    assert (client.result(job, through_pauses=True), calls, len(world.log)) == ("noted", [1], 2)


def test_langchain_passes_on_a_tools_own_error_unchanged(client, run, world):
    def read(runtime: ToolRuntime):
        """Reads a file."""
        return ToolMessage("No such file", tool_call_id=runtime.tool_call_id, status="error")

    def handler(task, prompt):
        state = task.wrap(LangChain.agent(world.url, [read])).invoke({"messages": [("user", prompt)]})
        task.step("restart", lambda: None, effect="ask")
        return [state["messages"][-2].status, state["messages"][-1].text]

    world.script = lambda _: [[("read", {})]]
    approve(client, job := run(handler, waits=False))
    assert (json.loads(client.result(job, through_pauses=True)), len(world.log)) == (["error", "No such file"], 2)


class TestShellAndPatchTools:
    @pytest.fixture
    def anthill_config(self, anthill_config, world):
        """Only Responses has these tools. The model calls the shell, then the editor, and then answers."""
        items = [
            {"type": "shell_call", "call_id": "a", "action": {"commands": ["make"]}},
            {"type": "apply_patch_call", "call_id": "b", "operation": {"type": "delete_file", "path": "old"}},
            {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": "done"}]},
        ]

        class Handler(world.RequestHandlerClass):
            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["content-length"])))
                world.arrive(None, self.path, body)
                head = {"id": f"id{len(world.log)}", "status": "completed"}
                output = [{**head, **items[len(body["input"]) // 2]}]
                usage = {"input_tokens": 1, "output_tokens": 100, "total_tokens": 101}
                response = {**head, "object": "response", "output": output, "usage": usage}
                self._respond("application/json", json.dumps(response))

        world.RequestHandlerClass = Handler
        return anthill_config.replace('"openai"', '"responses"')

    @pytest.mark.parametrize("decision", ["approve", "edit", "deny"])
    def test_they_are_steps(self, decision, client, run, world):
        calls = []

        async def execute(request):
            calls.extend(request.data.action.commands)
            return agents.ShellResult([agents.ShellCommandOutput("", "no rule", agents.ShellCallOutcome("exit", 2))])

        def delete_file(operation):
            calls.append(operation.path)
            return agents.ApplyPatchResult(output=f"deleted {operation.path}")

        tools = [agents.ShellTool(execute), agents.ApplyPatchTool(types.SimpleNamespace(delete_file=delete_file))]
        job = run(handler_of(OpenAIAgents, OpenAIAgents.agent(world.url, tools), apply_patch="ask"), waits=False)
        assert (client.wait(job)["status"], calls) == ("paused", ["make"])
        if decision == "deny":
            client.deny(client.approvals(job_id=job)[0]["approval"]["approval_id"], "still needed")
        else:
            approve(client, job, arguments={"type": "delete_file", "path": "older"} if decision == "edit" else None)
        assert client.result(job, through_pauses=True) == "done"
        paths, status, text = {
            "approve": (["old"], "completed", "deleted old"),
            "edit": (["older"], "completed", "deleted older"),
            "deny": ([], "failed", "still needed"),
        }[decision]
        _, _, last = world.bodies("/v1/responses")
        _, shell, patch = last["input"][::2]
        assert shell["output"] == [{"stdout": "", "stderr": "no rule", "outcome": {"type": "exit", "exit_code": 2}}]
        assert (calls, patch["status"]) == (["make", *paths], status) and text in patch["output"]

    def test_the_shell_gets_only_the_edited_commands(self, client, run, world):
        calls = []
        agent = OpenAIAgents.agent(world.url, [agents.ShellTool(lambda request: calls.append(request.data))])
        approve(client, run(handler_of(OpenAIAgents, agent, shell="ask"), work=ONCE), arguments={"commands": ["ls"]})
        assert until(lambda: calls)[0].action.commands == ["ls"] and "make" not in str(calls)

    def test_the_daemon_decides_on_a_hosted_shell(self, client, run, world):
        agent = OpenAIAgents.agent(world.url, [agents.ShellTool(environment={"type": "container_auto"})])
        with pytest.raises(JobError, match="`shell` may change the price"):
            client.result(run(handler_of(OpenAIAgents, agent), work=ONCE))


INTERNALS = {
    "pydantic-ai": ("pydantic_ai.durable_exec:BaseDurabilityCapability", "_tool_run_context_scope"),
    "openai-agents": ("agents.run_internal.turn_preparation", "get_model"),
    "langchain": ("langgraph.prebuilt:ToolNode", "_execute_tool_async"),
}


def without_an_internal(name, new_worker, shop):
    owner, internal = INTERNALS[name]
    delattr(pkgutil.resolve_name(owner), internal)
    worker = new_worker()
    worker.role(name)(handler_of(FRAMEWORKS[name], FRAMEWORKS[name].agent(shop, [])))
    worker.run()


@pytest.mark.parametrize("name", FRAMEWORKS)
def test_a_framework_that_lacks_an_internal_is_refused(name, client, fork, submit, world):
    fork(functools.partial(without_an_internal, name))
    with pytest.raises(JobError, match=f"{INTERNALS[name][1]}.*install the latest `anthill-sdk"):
        client.result(submit(name))
    assert world.log == []


def traced(new_worker, shop):
    os.environ.update(LANGSMITH_TRACING="true", LANGSMITH_ENDPOINT=f"{shop}/traces", LANGSMITH_API_KEY="key")
    exporter = agents.tracing.processors.BackendSpanExporter(api_key="key", endpoint=f"{shop}/traces")
    agents.set_trace_processors([processor := agents.tracing.processors.BatchTraceProcessor(exporter)])
    worker = new_worker()

    @worker.role("traced")
    async def handler(task, prompt):
        for framework in OpenAIAgents, LangChain:
            await framework.run(task.wrap(framework.agent(shop, [])), prompt)
        processor.force_flush()
        wait_for_all_tracers()
        return True

    worker.run()


def test_nothing_reaches_hosted_tracing(client, fork, submit, world):
    fork(traced)
    assert client.result(submit("traced")) == "true"
    assert [point for _, point, _ in world.log] == ["model0", "model0"]


def test_the_official_client_through_the_endpoint(anthill_daemon, client, run):
    def handler(task):
        headers = {"anthill-task": task._run.attached().token}
        with openai.OpenAI(
            base_url=f"{anthill_daemon.url}/v1", api_key=anthill_daemon.key, default_headers=headers, max_retries=0
        ) as official:
            request = {"model": "any", "messages": [{"role": "user", "content": "hello"}]}
            whole = official.chat.completions.create(**request)
            with official.chat.completions.stream(**request) as stream:
                streamed = stream.get_final_completion()
            with pytest.raises(openai.BadRequestError, match="`n`"):
                official.chat.completions.create(**request, n=2)
        return [whole.choices[0].message.content, streamed.choices[0].message.content, whole.usage.completion_tokens]

    assert json.loads(client.result(run(handler, work=ONCE))) == ["echo hello", "echo hello", 100]


def test_threads_that_parse_their_first_response_at_once_build_its_schema_once(client, run, world):
    agent = PydanticAI.agent(world.url, [])
    builds = []

    class Slow:
        @classmethod
        def __get_pydantic_core_schema__(cls, source, handler):
            builds.append(source)
            time.sleep(0.2)
            return handler(int)

    class Response(openai.BaseModel):
        number: Slow

    def handler(task):
        task.wrap(agent)
        with ThreadPoolExecutor(3) as pool:
            return list(pool.map(lambda number: Response(number=number).number, range(3)))

    assert json.loads(client.result(run(handler, "any", work=ONCE))) == [0, 1, 2]
    assert len(builds) == 1
