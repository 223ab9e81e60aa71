"""The object that a handler receives."""

import functools
import inspect
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, cast, overload

from . import _frameworks
from ._options import AskOptions, Effect, ToolEffect
from ._run import Run, path, step_id
from ._signature import TypedCall, check_arguments
from ._steps import Args, Outcome, Step, key_within, present
from ._threads import in_thread

if TYPE_CHECKING:
    from typing_extensions import Unpack

Agent = TypeVar("Agent")
P = ParamSpec("P")
T = TypeVar("T")


@dataclass(frozen=True)
class Reply:
    """A model's reply. It is not `whole` if it was cut off. Each of `calls` has an `id`, a `name` and `args`."""

    text: str
    whole: bool
    calls: Sequence[Mapping[str, Any]]
    tokens: Mapping[str, int]


class _BaseTask:
    def __init__(self, run: Run) -> None:
        self._run = run
        description = run.description
        #: The first line of the program protocol, which also has `lessons`, `rejected`, `tools` and `limits`.
        self.description = description
        self.id: str = description["task"]["id"]
        self.goal: str = description["task"]["goal"]
        self.params: Mapping[str, Any] = description["task"]["params"]
        #: In a conversation's turn: its `history`, `summary`, `notes` and `reminders`. The new message is the goal.
        self.conversation: Mapping[str, Any] | None = description["task"].get("conversation")
        #: The same as messages for a model or a framework, ending with the new one. Outside a turn, only that one.
        self.messages: list[Any] = [
            dict(each)
            for each in description["task"].get(
                "messages", [{"role": "user", "content": description["task"].get("subtask", self.goal)}]
            )
        ]
        self.input: Mapping[str, Any] = description["input"]
        #: The task's span, for the worker's own spans and for the jobs that it submits.
        self.traceparent: str = description.get("traceparent", "")

    @property
    def step_id(self) -> str | None:
        """The ID of the step that the caller is in. A write's is stable, so it can serve as an idempotency key."""
        return step_id()

    def wrap(self, agent: Agent, *, effects: Mapping[str, ToolEffect] | None = None, strict: bool = False) -> Agent:
        """Makes the model calls and tool calls of every agent that this task runs from now on steps.

        Returns a stand-in for `agent`, which belongs to this task also in a thread that the task has not started.
        `agent` may also be a plain OpenAI or Anthropic client, which is returned as it is.

        `effects` maps tool names, or patterns with `*`, to `read`, `memory`, `idempotent`, `write` or `ask`.
        Any other tool is a write.
        With `strict`, an agent that this process runs outside any task fails while this task runs.
        """
        return cast(Agent, _frameworks.wrap(self._run, agent, effects or {}, strict))


class Task(_BaseTask):
    """A task, for a handler that is a plain function. Every call raises LeaseLost once its run has ended."""

    def step(
        self,
        name: str,
        function: Callable[..., Any],
        args: Mapping[str, Any] | None = None,
        *,
        effect: Effect = "write",
        key: str | None = None,
        reason: str | None = None,
    ) -> Any:
        """Calls `function(**args)` unless its outcome is recorded, and returns the recorded value, decoded from JSON.

        Raises StepFailed if the step failed or was denied. Parallel steps with equal `args` need different keys.
        """
        if inspect.iscoroutinefunction(function):
            raise TypeError(f"the function of step `{name}` is async; make the handler async too")
        check_arguments(name, function, args or {})
        step = Step(self._run, name, args or {}, effect, key, reason)
        return step.run(lambda args: function(**args)).value_for_code()

    def as_step(
        self, function: Callable[P, T], *, effect: Effect = "write", key: str | None = None, reason: str | None = None
    ) -> Callable[P, T]:
        """Returns a function whose calls are steps named after `function`, with the types that it is annotated with."""
        if inspect.iscoroutinefunction(function):
            raise TypeError(f"`{function.__name__}` is async; make the handler async too")

        @functools.wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> T:
            typed = TypedCall(function, args, kwargs)
            step = Step(self._run, typed.name, typed.args, effect, key, reason, typed.encode)
            return cast(T, typed.result(step.run(typed.run)))

        return call

    def ask(self, prompt: str | None = None, **fields: "Unpack[AskOptions]") -> Reply:
        """Calls the task's model. `fields` are those of the protocol's `ask`, such as `system`, `before`, `tools`.

        Unless `lessons=False`, the model is also told the task's lessons, and why its last result was rejected.
        """
        fields.setdefault("lessons", True)
        reply = self._run.send({"ask": present(prompt=prompt, within=path() or None, **fields)})["reply"]
        return Reply(reply["text"], reply["whole"], reply.get("calls", []), reply["tokens"])

    def tool(
        self, name: str, args: Mapping[str, Any] | None = None, *, key: str | None = None, reason: str | None = None
    ) -> str:
        """Calls a tool that the role lists, and returns its text. Raises StepFailed if it failed or was denied."""
        call = present(name=name, args=dict(args or {}), key=key_within(key), reason=reason)
        return Outcome.of(self._run, self._run.send({"tool": call})).checked_text()

    def now(self) -> datetime:
        """Returns the time in UTC as a recorded step, so that a replay gets the same time."""
        return datetime.fromtimestamp(self.step("now", time.time, effect="read"), timezone.utc)

    def progress(self, text: str) -> None:
        """Reports what the task is doing."""
        self._run.send({"progress": text})

    def propose(self, polarity: Literal["do", "avoid"], text: str) -> None:
        """Proposes a lesson for later tasks."""
        self._run.send({"propose": {"polarity": polarity, "text": text}})


class AsyncTask(_BaseTask):
    """A task, for a handler that is a coroutine function. The methods are those of `Task`."""

    def __init__(self, run: Run) -> None:
        super().__init__(run)
        self._task = Task(run)

    async def step(
        self,
        name: str,
        function: Callable[..., Any],
        args: Mapping[str, Any] | None = None,
        *,
        effect: Effect = "write",
        key: str | None = None,
        reason: str | None = None,
    ) -> Any:
        """Like `Task.step`. A plain function runs in a thread, and an awaitable that it returns is awaited."""
        check_arguments(name, function, args or {})
        step = Step(self._run, name, args or {}, effect, key, reason)
        return (await step.arun(_awaiting(function, lambda args: function(**args)))).value_for_code()

    @overload
    def as_step(
        self,
        function: Callable[P, Awaitable[T]],
        *,
        effect: Effect = ...,
        key: str | None = ...,
        reason: str | None = ...,
    ) -> Callable[P, Awaitable[T]]: ...

    @overload
    def as_step(
        self, function: Callable[P, T], *, effect: Effect = ..., key: str | None = ..., reason: str | None = ...
    ) -> Callable[P, Awaitable[T]]: ...

    def as_step(
        self, function: Callable[P, Any], *, effect: Effect = "write", key: str | None = None, reason: str | None = None
    ) -> Callable[P, Awaitable[Any]]:
        async def call(*args: P.args, **kwargs: P.kwargs) -> Any:
            typed = TypedCall(function, args, kwargs)
            step = Step(self._run, typed.name, typed.args, effect, key, reason, typed.encode)
            return typed.result(await step.arun(_awaiting(function, typed.run)))

        return call

    async def ask(self, prompt: str | None = None, **fields: "Unpack[AskOptions]") -> Reply:
        return await in_thread(lambda: self._task.ask(prompt, **fields))

    async def tool(
        self, name: str, args: Mapping[str, Any] | None = None, *, key: str | None = None, reason: str | None = None
    ) -> str:
        return await in_thread(lambda: self._task.tool(name, args, key=key, reason=reason))

    async def now(self) -> datetime:
        return await in_thread(self._task.now)

    async def progress(self, text: str) -> None:
        await in_thread(lambda: self._task.progress(text))

    async def propose(self, polarity: Literal["do", "avoid"], text: str) -> None:
        await in_thread(lambda: self._task.propose(polarity, text))


def _awaiting(function: Callable[..., Any], call: Callable[[Args], Any]) -> Callable[[Args], Awaitable[Any]]:
    """Makes `call`, which calls `function`, async. It runs in a thread unless `function` is async itself."""

    async def acall(args: Args) -> Any:
        value = call(args) if inspect.iscoroutinefunction(function) else await in_thread(lambda: call(args))
        return await value if inspect.isawaitable(value) else value

    return acall


def value_of(task: Task | AsyncTask) -> Any:
    """Returns what a handler works on: its subtask or the job's goal, unless it has a row or another input."""
    if task.input["kind"] == "row":
        return task.input["row"]
    return task.description["task"].get("subtask", task.goal) if task.input["kind"] == "goal" else task.input
