"""pydantic-ai's conformance suite for durable engines, run on `task.wrap` and a daemon.

The suite's scripted model answers as the daemon's provider, and the units are read from the job's journal.
"""

import asyncio
import itertools
import json
from collections import Counter
from queue import SimpleQueue

import pytest
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.durable_exec.conformance import DurableEngineSuite, EngineRun
from pydantic_ai.messages import ModelRequest, ModelResponse, UserPromptPart

from anthill._frameworks.pydantic_ai import _Durability


class Placeholder(AbstractCapability):
    """The suite puts the engine's capability on each agent, but `wrap` adds it to an agent that has none."""

    engine_spec = _Durability.engine_spec


class Attempts:
    """A job that runs an agent, and fails at each `restart`, so that its task is replayed."""

    def __init__(self, start_job, agent, prompt, crash_after=None):
        self.agent, self.prompt = agent, prompt
        self._outputs, self._commands = SimpleQueue(), SimpleQueue()
        self._crash_after = crash_after
        self.job = start_job(self._handle, prompt, work={"attempts_max": 5})

    async def _handle(self, task):
        if (units := self._crash_after) is not None:
            self._crash_after = None
            _crash_after(task._run.attached(), units)
        try:
            self._outputs.put((await task.wrap(self.agent).run(self.prompt)).output)
        except Exception as error:
            self._outputs.put(error)
        await asyncio.to_thread(self._commands.get)
        raise RuntimeError("run again")

    def restart(self):
        self._commands.put(None)

    async def output(self):
        return await asyncio.to_thread(self._outputs.get, timeout=120)


def _crash_after(lease, units):
    started = itertools.count()
    call_model = lease.call_model
    acall_model = lease.acall_model
    asend = lease.asend

    def count():
        if next(started) == units:
            lease.fail("crashed", again=True)

    async def counted_asend(message, room, **options):
        if "step" in message:
            count()
        return await asend(message, room, **options)

    lease.call_model = lambda *request, **options: count() or call_model(*request, **options)
    lease.acall_model = lambda *request: count() or acall_model(*request)
    lease.asend = counted_asend


class Engine:
    name = "anthill"

    def __init__(self, client, start_job, world):
        self._client, self._start_job, self._world = client, start_job, world
        self.jobs = []
        self.requests = Counter()

    def durability(self):
        return Placeholder()

    async def run(self, agent, prompt, crash_after=None):
        job = len(self.jobs)
        self._world.complete = lambda body: self._complete(job, agent, prompt, body)
        self.jobs.append(Attempts(self._start_job, agent, prompt, crash_after))
        return await self._record(job)

    async def recover(self, run, *, after=None):
        attempts = self.jobs[int(run.id)]
        if after is not None:
            # A journal cannot be cut, so a second job crashes at that point.
            recovered = await self.run(attempts.agent, attempts.prompt, after)
            assert [event["attempt"] for event in self._events(self.jobs[-1].job, "task_started")] == [1, 2]
            assert max(self.requests.values()) == 1
            return recovered
        attempts.restart()
        return await self._record(int(run.id))

    async def _record(self, job):
        output = await self.jobs[job].output()
        kinds = [event["step"]["kind"] for event in self._events(self.jobs[job].job, "step_recorded")]
        return EngineRun(str(job), output, [kind["tool"]["tool"] if "tool" in kind else "model" for kind in kinds])

    def _events(self, job, kind):
        last, found = self._client.show(job)["seq"], []
        for frame in (event.data for event in self._client.events(job) if event.kind == "frame"):
            found += [event[kind] for event in frame["events"] if kind in event]
            if frame["seq"] >= last:
                return found

    def _complete(self, job, agent, prompt, body):
        turn = sum(message["role"] == "assistant" for message in body["messages"])
        self.requests[f"job {job}, turn {turn}, {len(body['messages'])} messages"] += 1
        history = [ModelRequest([UserPromptPart(prompt)]), *[ModelResponse([])] * turn]
        response = agent.model.function(history, None)
        calls = [
            {
                "index": index,
                "id": call.tool_call_id,
                "type": "function",
                "function": {"name": call.tool_name, "arguments": json.dumps(call.args)},
            }
            for index, call in enumerate(response.tool_calls)
        ]
        return ({"tool_calls": calls}, "tool_calls") if calls else ({"content": response.text}, "stop")


class TestConformance(DurableEngineSuite):
    @pytest.fixture
    def anyio_backend(self):
        return "asyncio"

    @pytest.fixture
    def engine(self, client, run, world, monkeypatch):
        monkeypatch.setenv("PYDANTIC_AI_REQUIRE_CONFORMANCE_EXTRAS", "1")
        monkeypatch.setattr("anthill._frameworks.pydantic_ai.is_test_model", lambda *_: False)
        yield (engine := Engine(client, run, world))
        for attempts in engine.jobs:
            client.cancel(attempts.job)
            attempts.restart()

    @pytest.fixture
    def count_requests(self, engine):
        return lambda: dict(engine.requests)

    def model_request_unit(self, name):
        return "model"

    def expected_units(self, name):
        calls = self.cases[name] if name in self.cases else self.scenarios[name].calls
        return [tool for tool, _ in calls.made] + ["durable_operation"] * name.endswith("_in_unit")
