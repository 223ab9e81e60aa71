"""Errors keep their meaning, in a first run and in a replay."""

import contextlib
import dataclasses
import datetime
import json
import re
import traceback
from decimal import Decimal
from enum import Enum
from pathlib import Path
from uuid import UUID

import agents
import httpx2
import pydantic
import pytest
from example_agents import FRAMEWORKS, LangChain, OpenAIAgents, handler_of
from langchain_core.tools import ToolException, tool
from langchain_openai import ChatOpenAI
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from mock_world import approve, in_doubt, until

from anthill import JobError, NoEffect, StepFailed

ONCE = {"attempts_max": 1}


class Declined(NoEffect):
    def __init__(self, code):
        super().__init__(f"declined with {code}")
        self.code = code


def fail(error):
    raise error


def status_error():
    response = httpx2.Response(404, text="secret", request=httpx2.Request("GET", "http://shop.invalid"))
    return httpx2.HTTPStatusError("not found", request=response.request, response=response)


def test_an_exception_keeps_its_class_and_its_fields(client, run):
    cases = [
        (lambda: {}["order"], "read", KeyError, lambda error: [error.args, str(error), str(type(error)("new"))]),
        (lambda: open("/no/such/file"), "read", FileNotFoundError, lambda error: error.errno),  # noqa: SIM115
        (lambda: fail(Declined(51)), "write", Declined, lambda error: error.code),
        (lambda: fail(status_error()), "read", httpx2.HTTPStatusError, lambda error: error.response.status_code),
        (lambda: pydantic.TypeAdapter(int).validate_python("x"), "read", ValueError, lambda error: error.unknown),
    ]
    runs = []

    def handler(task):
        runs.append(seen := [])
        for number, (function, effect, kind, read) in enumerate(cases):
            with pytest.raises(kind) as caught:
                task.step(f"step{number}", function, effect=effect)
            assert isinstance(caught.value, StepFailed) and "anthill/" not in f"{caught.value} {caught.value.text}"
            seen.append(read(caught.value))
        task.step("mail", lambda: None)
        task.step("restart", lambda: None, effect="ask")

    approve(client, job := run(handler, waits=False, work=ONCE))
    client.result(job, through_pauses=True)
    assert runs == [[[("order",), "'order'", "new"], 2, 51, 404, True]] * 2


def test_a_job_shows_an_exception_without_its_record(client, run):
    client.wait(job := run(lambda task: task.step("lookup", lambda: {}["order"], effect="read"), work=ONCE))
    shown = json.dumps([client.show(job), client.why(job)])
    assert "KeyError" in shown and "anthill/exception" not in shown


def test_a_replay_pauses_when_it_reads_a_lost_part_of_an_exception(client, run):
    def handler(task):
        try:
            task.step("fetch", lambda: fail(status_error()), effect="read")
        except httpx2.HTTPStatusError as error:
            task.step("log", lambda: None)
            return task.step("report", lambda text: text, {"text": error.response.text}, effect="ask")

    approve(client, job := run(handler, waits=False))
    row = until(lambda: (row := client.show(job)).get("reason") == "diverged" and row)
    assert "`text` of `HTTPStatusError.response`" in row["detail"]


def test_an_agents_error_function_gets_the_class(client, run, world):
    def describe(context, error):
        return "no such order" if isinstance(error, KeyError) else "internal error"

    lookup = agents.function_tool(lambda: {}["order"], name_override="lookup", failure_error_function=describe)
    world.script = lambda _: [[("lookup", {})]]
    agent = OpenAIAgents.agent(world.url, []).clone(tools=[lookup])
    assert client.result(run(handler_of(OpenAIAgents, agent, lookup="read"))) == "no such order"


@pytest.mark.parametrize("framework", FRAMEWORKS.values(), ids=FRAMEWORKS)
def test_the_model_reads_only_the_text_of_a_failure_and_a_write_that_has_returned_is_done(
    framework, client, run, world
):
    def charge() -> str:
        """Fails."""
        raise Declined(51)

    def connect():
        """Returns what cannot be recorded."""
        return float("nan"), object()

    world.script = lambda _: [[("charge", {})], [("connect", {})]]
    job = run(handler_of(framework, framework.agent(world.url, [charge, connect])), work=ONCE)
    assert client.result(job).startswith("the call had no effect: declined with 51 | ")
    assert client.show(job)["effects"]["done"] == 1


def test_code_that_calls_a_tool_gets_its_plain_value_or_an_exception(client, run, world):
    @tool
    def charge(amount: int) -> str:
        """Returns a receipt."""
        return f"receipt {amount}"

    def handler(task) -> str:
        task.wrap(LangChain.agent(world.url, []), effects={"charge": "ask"})
        return charge.invoke({"amount": 5})

    edited, denied = run(handler), run(handler, work=ONCE)
    approve(client, edited, arguments={"amount": 4})
    client.deny(until(lambda: client.approvals(job_id=denied))[0]["approval"]["approval_id"], "fraud")
    assert client.result(edited, through_pauses=True) == "receipt 4"
    with pytest.raises(JobError, match=r"StepFailed.*fraud"):
        client.result(denied, through_pauses=True)


def test_a_write_is_in_doubt_below_a_tool_nodes_error_handling(client, run, world):
    def refund(amount: int) -> str:
        """Refunds."""
        raise TimeoutError if amount else ToolException("nothing to refund")

    model = ChatOpenAI(model="own", base_url=f"{world.url}/own", api_key="own").bind_tools([refund])
    graph = StateGraph(MessagesState).add_node("think", lambda state: {"messages": [model.invoke(state["messages"])]})
    graph.add_node("tools", ToolNode([refund], handle_tool_errors=True)).add_edge("think", "tools")
    handler = handler_of(LangChain, graph.set_entry_point("think").compile())
    world.script = lambda order: [[("refund", {"amount": {"valid": 3, "invalid": "much", "none": 0}[order]})]]
    assert "amount" in client.result(run(handler, "invalid"))
    assert "nothing to refund" in client.result(run(handler, "none"))
    job = run(handler, "valid")
    assert [call["job_id"] for call in until(lambda: in_doubt(client))] == [job]


def test_a_write_that_has_returned_is_done_whatever_its_value(client, run):
    def handler(task):
        row = task.step(
            "insert", lambda: [datetime.date(2026, 1, 2), Decimal("1.5"), UUID(int=0), Path("a"), Enum("E", "A").A]
        )
        connection = task.step("connect", object)
        return connection.host if task.goal == "use" else row

    assert json.loads(client.result(run(handler))) == ["2026-01-02", "1.5", str(UUID(int=0)), "a", 1]
    with pytest.raises(JobError, match="used the value of a step that has none"):
        client.result(run(handler, "use"))
    assert in_doubt(client) == []


def test_a_write_without_effect_runs_again_in_a_retry(client, run):
    errors = [NoEffect("status 503")]
    job = run(lambda task: task.step("mail", lambda: fail(errors.pop()) if errors else "sent"))
    assert client.result(job) == "sent"


def test_a_handlers_error_names_its_line(client, run):
    def handler(task):
        return task.params["missing"]

    with pytest.raises(JobError) as caught:
        client.result(run(handler, work=ONCE))
    line = handler.__code__.co_firstlineno + 1
    assert re.search(rf"KeyError: 'missing' \(at \S*test_errors.py:{line}\)", str(caught.value))
    assert "poison" not in str(caught.value)


@dataclasses.dataclass
class Booking:
    room: int
    day: datetime.date


def book(room: int, day: datetime.date) -> Booking:
    return Booking(room, day.replace(year=2030))


@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
def test_a_typed_step_gets_and_returns_its_annotated_types(is_async, client, run):
    def handler(task) -> str:
        with pytest.raises(TypeError, match="wrong arguments for step `book`"):
            task.step("book", book, {"rooom": 1})
        return repr(task.as_step(book, effect="ask")(12, datetime.date(2026, 1, 2)))

    async def ahandler(task) -> str:
        return repr(await task.as_step(book, effect="ask")(12, datetime.date(2026, 1, 2)))

    job = run(ahandler if is_async else handler, waits=False, work=ONCE)
    approve(client, job, arguments={"room": 12, "day": "2026-03-04"})
    assert client.result(job, through_pauses=True) == repr(Booking(12, datetime.date(2030, 3, 4)))


@pytest.fixture
def twice(client, run):
    """Runs a function live and in a replay, and returns the job's last row and the function's values."""

    def twice(function):
        seen = []

        def handler(task):
            seen.append(function(task))
            task.step("restart", lambda: None, effect="ask")

        approve(client, job := run(handler, waits=False, work=ONCE))
        is_over = lambda row: row.get("reason") == "diverged" or row["status"] in ("succeeded", "failed")  # noqa: E731
        return until(lambda: is_over(row := client.show(job)) and row), seen

    return twice


def caught(task, function, effect="read"):
    with pytest.raises(StepFailed) as raised:
        task.step("fails", function, effect=effect)
    task.step("next", lambda: None)
    return raised.value


def declined(**attributes):
    error = Declined(51)
    for name, value in attributes.items():
        setattr(error, name, value)
    raise error


def test_an_exception_keeps_its_slots_its_text_and_its_tuples(twice):
    def read(task):
        return [
            caught(task, lambda: declined(text="body")).text,
            caught(task, lambda: __import__("no_such_module")).name,
            caught(task, lambda: compile("x =", "file", "exec")).lineno,
            caught(task, b"\xff".decode).reason,
            caught(task, lambda: {}["a", 1]).args,
        ]

    assert twice(read)[1] == [["body", "no_such_module", 1, "invalid start byte", (("a", 1),)]] * 2


@pytest.mark.parametrize("use", [str, bool, lambda x: x == 1, lambda x: x[0], lambda x: isinstance(x, Decimal)])
def test_any_use_of_a_lost_attribute_pauses_but_logging_its_exception_does_not(use, twice):
    logged = []

    def read(task):
        error = caught(task, lambda: declined(amount=Decimal(1), args=(Decimal(1),)))
        logged.append([repr(error), str(error), traceback.format_exception(error)])
        with contextlib.suppress(Exception):
            use(error.amount)

    row, _ = twice(read)
    assert "`Declined.amount` could not be restored" in str(row["detail"]) and len(logged) == 2


def test_a_writes_long_exception_keeps_its_class(twice):
    fields = {f"field{number}": "x" * 1900 for number in range(3)}

    def read(task):
        error = caught(task, lambda: declined(args=("y" * 20_000,), **fields), "write")
        return isinstance(error, Declined), error.code, error.field2

    assert twice(read)[1] == [(True, 51, "x" * 1900)] * 2


def test_a_replay_pauses_at_an_exception_that_was_cut_short(twice):
    fields = {f"field{number}": "x" * 1900 for number in range(10)}
    row, seen = twice(lambda task: caught(task, lambda: declined(**fields), "write").code)
    assert "too large to be restored" in str(row["detail"]) and seen == [51]


def test_catching_the_use_of_an_unrecorded_value_does_not_save_the_task(client, run):
    def handler(task):
        with contextlib.suppress(Exception):
            return task.step("connect", object).host

    with pytest.raises(JobError, match=r"has none.*test_errors.py"):
        client.result(run(handler))


class Receipt(pydantic.BaseModel):
    charge_id: str | None = pydantic.Field(None, alias="chargeId")
    token: pydantic.SecretStr | None = None


def test_a_typed_step_returns_only_what_survives_json(client, run):
    def charge(token: str | None, db: "Missing | None" = None) -> Receipt:  # noqa: F821
        return Receipt(chargeId="ch_1", token=token)

    def handler(task) -> str:
        return task.as_step(charge)(task.goal if task.goal == "secret" else None).charge_id

    assert client.result(run(handler, work=ONCE)) == "ch_1"
    with pytest.raises(JobError, match="does not survive JSON"):
        client.result(run(handler, "secret"))


def test_a_step_cannot_be_in_memory(client, run):
    with pytest.raises(JobError, match="call its function directly"):
        client.result(run(lambda task: task.step("add", lambda: 1, effect="memory"), work=ONCE))
