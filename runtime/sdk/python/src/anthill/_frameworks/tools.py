"""A framework's tool calls as steps."""

import asyncio
import contextlib
import functools
import gc
import json
import re
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from concurrent.futures import wait
from dataclasses import replace
from typing import Any, NoReturn, get_args

from .._errors import LeaseLost, PermanentError
from .._lease import Lease, Message
from .._options import Effect, ToolEffect
from .._run import Run, open_steps, scope
from .._steps import Args, Outcome, Step
from .context import ContextChanges, is_changeable

# The classes of the frameworks' tools. Their instances have a `name`.
TOOL_CLASSES: list[type] = []
#: The runs that have wrapped an agent and have not ended.
wrapped: set[Run] = set()

_CONTEXT = "anthill/context"
_ADMITTED = "anthill/admitted"
_NO_EFFECT = "the call had no effect"
_CONFIRMATION = "continue_without_changes"
_POLICY_DENIALS = "the policy denies the call", "the call was denied"
# How long a cancellation waits for a recorded outcome. A request that has none may be queued for much longer.
_LATE_SECONDS_MAX = 1
_LOST_REMEDY = (
    "if that tool changes nothing else, declare it as `memory` and resume the job; "
    "otherwise keep JSON values or annotated fields there"
)


class Tools:
    """The tools of all agents that one task runs."""

    def __init__(self, run: Run) -> None:
        self.run = run
        self.is_strict = False
        #: What the adapters remember for the rest of the run.
        self.state: dict[object, Any] = {}
        self._effects: dict[str, ToolEffect] = {}
        self._offered: set[str] = set()
        # The parts of a run context that a replay could not restore.
        self._lost: list[str] = []
        # The open calls whose outcomes may have changes.
        self._awaiting: dict[ContextChanges, asyncio.Task[Any] | None] = {}

    def declare(self, effects: Mapping[str, ToolEffect]) -> None:
        """Adds the effects of tools. Of two for one name, the more careful one applies."""
        for name, effect in effects.items():
            if effect not in get_args(ToolEffect):
                choices = ", ".join(f"`{each}`" for each in get_args(ToolEffect))
                raise PermanentError(f"invalid effect {effect!r} for tool `{name}`; use one of {choices}")
            self._effects[name] = max(effect, self._effects.get(name, effect), key=get_args(ToolEffect).index)

    def is_in_memory(self, name: str, default: bool = False) -> bool:
        """Whether a tool changes only the process's memory, so that a replay runs it again."""
        return effect == "memory" if (effect := self._effect_of(name)) else default

    def _effect_of(self, name: str) -> ToolEffect | None:
        """Returns the effect that is declared for a name, or else for the patterns that match it."""
        if name in self._effects:
            return self._effects[name]
        found = {key: effect for key, effect in list(self._effects.items()) if "*" in key and _matches(key, name)}
        if len(set(found.values())) > 1:
            raise PermanentError(f"the patterns {sorted(found)} give `{name}` different effects; name it in `effects`")
        return next(iter(found.values()), None)

    def admit(self, step: Step) -> Outcome:
        """Passes the policy for a tool that then runs outside any step. The value is the arguments to run it with."""
        return _admitted(step, replace(step, effect="read").run(lambda args: {_ADMITTED: args}))

    async def aadmit(self, step: Step) -> Outcome:
        async def allow(args: Args) -> Args:
            return {_ADMITTED: args}

        return _admitted(step, await replace(step, effect="read").arun(allow))

    def check_restored(self) -> None:
        """Pauses the job if its result may depend on something that the replay has lost."""
        if self.loss:
            self.run.pause(f"{self.loss}; {_LOST_REMEDY}")

    @property
    def loss(self) -> str | None:
        """Describes what the replay could not restore, if anything."""
        return f"after a restart, {', '.join(self._lost)} could not be restored" if self._lost else None

    def note_offered(self, tools: Any) -> None:
        """Notes the names in the `tools` of a request to a model."""
        for tool in tools if isinstance(tools, list) else ():
            if isinstance(tool, dict):
                self._offered.add(tool.get("function", tool).get("name"))

    def step(self, name: str, call_id: str | None, args: Mapping[str, Any], default: Effect = "write") -> Step:
        declared = self._effect_of(name)
        # A pattern may cover a tool whose own name is misspelt.
        if name not in self._effects and (declared or default == "write"):
            self._check_names(name)
        self._check_owner(name)
        step_name = re.sub(r"[^A-Za-z0-9_-]", "_", name)[:64]
        effect = declared or default
        return Step(self.run, step_name, args, "read" if effect == "memory" else effect, call_id)

    def call(self, step: Step, context: object, function: Callable[[Args], Any], has_access: bool = False) -> Outcome:
        """Runs a tool's step, and records what it changes in the run context.

        `has_access` is whether the tool gets a run context or a graph's state that it can change.
        """
        changes = ContextChanges(context)

        def run(args: Args) -> Any:
            with self._watching(step, changes, has_access):
                value = function(args)
            return _with_changes(value)

        outcome = step.run(run)
        if has_access and _lacks_changes(step, outcome):
            self._confirm_loss(step)
        return self._restored(step, changes, outcome)

    async def acall(
        self, step: Step, context: object, function: Callable[[Args], Awaitable[Any]], has_access: bool
    ) -> Outcome:
        changes = ContextChanges(context)

        async def run(args: Args) -> Any:
            with self._watching(step, changes, has_access):
                value = await function(args)
            return _with_changes(value)

        late: list[Message] = []

        def settle_late(lease: Lease) -> None:
            lease.await_reports()
            for answer in late:
                if _lacks_changes(step, outcome := Outcome.of(self.run, answer)) and has_access:
                    self._confirm_loss(step)
                self._restored(step, changes, outcome)
                self.check_restored()

        if has_access or is_changeable(context):
            self._awaiting[changes] = asyncio.current_task()
        try:
            outcome = await step.arun(run, late.append)
        except asyncio.CancelledError:
            if changes in self._awaiting and not changes.has_begun and not self.run.has_ended:
                settling = self.run.settle(settle_late)
                await self.run.in_thread(lambda: wait([settling], _LATE_SECONDS_MAX))
            raise
        finally:
            self._awaiting.pop(changes, None)
        if has_access and _lacks_changes(step, outcome):
            await self.run.in_thread(self.run.settle(lambda _: self._confirm_loss(step)).result)
        return self._restored(step, changes, outcome)

    async def await_cancelled(self) -> None:
        """Lets cancelled calls restore their changes, for a framework that does not wait for them itself."""
        loop, awaiting = asyncio.get_running_loop(), list(self._awaiting.items())
        if tasks := [task for changes, task in awaiting if task and task.get_loop() is loop and not changes.has_begun]:
            await asyncio.wait(tasks, timeout=_LATE_SECONDS_MAX)

    def pause(self, why: str) -> NoReturn:
        """Pauses the job, because its replay cannot restore something."""
        self.run.pause(f"{why}, and submit the job again")

    @contextlib.contextmanager
    def _watching(self, step: Step, changes: ContextChanges, has_access: bool) -> Iterator[None]:
        # A step that runs again keeps the changes of its earlier tries.
        if not changes.has_begun:
            changes.begin()
        try:
            yield
        finally:
            opened = open_steps()[-1]
            # An empty record tells a write's own outcome from one that a person has supplied.
            if (changed := changes.end()) or opened.changes or (has_access and step.effect != "read"):
                opened.changes = {**(opened.changes or {}), _CONTEXT: changed, "at": time.time_ns()}

    def _confirm_loss(self, step: Step) -> None:
        """Waits for the approval to continue without a write's changes, if a person may have resolved it."""
        rows = self.run.attached().ledger()
        calls = [row for row in rows if row["tool"] == step.name and row["state"] != "denied"]
        # A draft or an older record lacks changes too.
        if calls and not any(row["settled_by"] or row["replays"] or row["state"] == "in_doubt" for row in calls):
            return
        why = f"the task cannot continue without the changes of `{step.name}` to its run context"
        denial = self.run.description["task"]["id"], _CONFIRMATION, "denied"
        # Recorded denials are replayed, so only one more request reaches the current policy.
        for _ in range(1 + sum((row["task_id"], row["tool"], row["state"]) == denial for row in rows)):
            if (confirmation := _confirmation(step).run(lambda _: None)).ok:
                return
            if not confirmation.text.startswith(_POLICY_DENIALS):
                # The framework may catch an ordinary exception.
                self.run.fail(f"{why}: {confirmation.text}", again=False)
                raise LeaseLost(why)
        self.run.pause(f"{why}; add a policy rule that asks for `{_CONFIRMATION}`, and resume the job")

    def _restored(self, step: Step, changes: ContextChanges, outcome: Outcome) -> Outcome:
        if not changes.has_begun and outcome.ok and outcome.text.startswith(f'{{"{_ADMITTED}":'):
            self.run.pause(f"`{step.name}` was recorded with the effect `memory`; restore that and resume the job")
        if outcome.ok and outcome.text.startswith(f'{{"{_CONTEXT}":'):
            record = outcome.value()
            outcome = replace(outcome, text=json.dumps(record["value"]))
        elif not (record := outcome.record.get("changes")):
            return outcome
        # The context stays referenced, so that its `id` is not reused.
        _, times = self.state.setdefault((_CONTEXT, id(changes.context)), (changes.context, {}))
        # Parallel tools are replayed in any order, and an earlier value of a field must not replace a later one.
        newer = {name: change for name, change in record[_CONTEXT].items() if times.get(name, 0) <= record["at"]}
        times.update(dict.fromkeys(newer, record["at"]))
        if not changes.has_begun:
            lost = changes.restore(newer)
            self._lost += [f"`{name}`, which `{step.name}` has set in the run context," for name in lost]
        return outcome

    def _check_owner(self, name: str) -> None:
        """Rejects a call that may be another task's, if that task would have it approved and this one would not."""
        found = scope.get()
        if not found or not (found.is_loose or found.is_presumed) or self._effect_of(name) == "ask":
            return
        if any(run.tools._effect_of(name) == "ask" for run in list(wrapped)):
            raise PermanentError(
                f"another task wants `{name}` approved, and this thread may be working for it; in a thread that a task "
                "has started, run the stand-in that `task.wrap` returns"
            )

    def _check_names(self, undeclared: str) -> None:
        """Rejects a misspelt name, which would leave its tool without the approval that was meant for it."""
        if unknown := sorted(key for key in self._effects if not _is_some_tool(key, self._offered)):
            raise PermanentError(
                f"`effects` names {unknown}, but no such tool is known; correct that, or name `{undeclared}` too"
            )


def _lacks_changes(step: Step, outcome: Outcome) -> bool:
    """Whether a write may have run, and its outcome has no record of its changes."""
    if step.effect == "read" or "changes" in outcome.record:
        return False
    return not outcome.text.startswith(f'{{"{_CONTEXT}":') if outcome.ok else outcome.text.startswith(_NO_EFFECT)


def _confirmation(step: Step) -> Step:
    reason = (
        f"A person has resolved `{step.name}`, so any changes that it makes to its run context or graph state are "
        "lost. Approve to continue without them, or deny to fail the task. Neither repeats the write."
    )
    return Step(step.owner, _CONFIRMATION, {"tool": step.name}, "ask", step.key, reason)


def _admitted(step: Step, outcome: Outcome) -> Outcome:
    """The record has the tool's result instead if it had another effect when it ran."""
    if not outcome.ok:
        return outcome
    args = value.get(_ADMITTED) if isinstance(value := outcome.value(), dict) else None
    return replace(outcome, text=json.dumps(dict(step.args) if args is None else args))


def _with_changes(value: Any) -> Any:
    if (changes := open_steps()[-1].changes) or (isinstance(value, dict) and _CONTEXT in value):
        return {_CONTEXT: {}, "at": 0, **(changes or {}), "value": value}
    return value


def _matches(key: str, name: object) -> bool:
    """Whether a key of `effects` covers a name. `*` stands for any text."""
    return isinstance(name, str) and bool(re.fullmatch(".*".join(map(re.escape, key.split("*"))), name))


def _is_some_tool(key: str, offered: set[str]) -> bool:
    """Whether the process has such a tool. A subagent's are not offered to a model until that agent runs."""
    if key in offered or any(_matches(key, name) for name in list(offered)):
        return True
    if not any(_matches(key, name) for name in _tool_names()):
        _tool_names.cache_clear()
    return any(_matches(key, name) for name in _tool_names())


@functools.cache
def _tool_names() -> frozenset[str]:
    classes = set(TOOL_CLASSES)
    return frozenset(vars(each).get("name") for each in gc.get_objects() if not classes.isdisjoint(type(each).__mro__))


def for_model(outcome: Outcome) -> Any:
    """Returns what the model reads as a tool's result. Raises StepFailed if the tool raised an exception."""
    value = outcome.value() if outcome.ok or outcome.unknown else outcome.text
    if not outcome.note:
        return value
    return f"{value if isinstance(value, str) else json.dumps(value)}\n\n{outcome.note}"
