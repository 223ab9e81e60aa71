"""What the daemon does for a worker: retried writes, tolerant replay, adapted requests and chats."""

import asyncio
import contextlib
import datetime
import json
import os
import re
import subprocess

import openai
import pytest
from mock_world import approve, until

from anthill import NoEffect, StepFailed


@pytest.fixture
def anthill_config(anthill_config, world):
    return f"""{anthill_config}
policy.draft_safe = ["role-0-x/role-0-x"]
models.providers.messages = {{ kind = "anthropic", base_url = "{world.url}/v1" }}
models.providers.responses = {{ kind = "responses", base_url = "{world.url}/v1" }}
"""


def anthill(*arguments, stdin=""):
    command = [os.environ.get("ANTHILL_BIN", "anthill"), *arguments]
    return subprocess.run(command, input=stdin, check=True, stdout=subprocess.PIPE, text=True).stdout


def failing_once(tries):
    """Returns a write that has no effect the first time for each recipient."""

    def mail(to):
        tries.append(to)
        if tries.count(to) == 1:
            raise NoEffect(f"no answer from {to}")
        return "sent"

    return mail


def test_a_fork_does_not_retry_a_failed_write_that_it_inherited(client, run):
    mail, runs = failing_once(tries := []), []

    def handler(task) -> str:
        runs.append(1)
        try:
            return task.step("mail", mail, {"to": "ann"})
        except StepFailed as error:
            # The fork's first run ends with the failure, after which a job's own write would run again.
            if len(runs) == 2:
                raise
            return error.text

    result = client.result(job := run(handler))
    fork = client._change(f"/jobs/{job}/fork", {})["job_id"]
    assert (client.result(fork), tries, len(runs)) == (result, ["ann"], 3)
    assert len(client._get(f"/effects?job_id={fork}")["rows"]) == 1


def test_a_row_is_complete_once_its_write_has_been_retried(client, run, tmp_path):
    (file := tmp_path / "rows.csv").write_text("to\nann\n")
    mail = failing_once(tries := [])

    def handler(task, row) -> str:
        return task.step("mail", mail, row)

    client.result(job := run(handler, "", rows={"path": client.upload(file), "key": "to"}))
    assert (client.table(job), tries) == (b"to,output,status,error\nann,sent,succeeded,\n", ["ann"] * 2)


@pytest.mark.parametrize("others", [[], ["bo"]], ids=["alone", "after_another_failure"])
def test_a_job_reports_only_the_failures_that_no_retry_has_replaced(others, client, run):
    mail = failing_once([])

    def handler(task) -> str:
        for to in others:
            with contextlib.suppress(StepFailed):
                task.step("mail", mail, {"to": to})
            task.now()
        return task.step("mail", mail, {"to": "ann"})

    job = run(handler)
    assert client.result(job) == "sent"
    failed = (client.show(job).get("trouble") or {"tools": []})["tools"]
    assert [(each["failed_calls"], each["message"].split()[-1]) for each in failed] == [(1, to) for to in others]


async def ask_with_time(official, text):
    messages = [{"role": "system", "content": f"It is {datetime.datetime.now()}."}, {"role": "user", "content": text}]
    return (await official.chat.completions.create(model="own", messages=messages)).choices[0].message.content


@pytest.fixture
def twice(client, run, world):
    """Runs a function of an OpenAI client live and in a replay, and returns both values."""

    def twice(function):
        seen = []

        async def handler(task):
            seen.append(await function(task.wrap(openai.AsyncOpenAI(base_url=f"{world.url}/own", api_key="own"))))
            await task.step("restart", lambda: None, effect="ask")

        approve(client, job := run(handler, waits=False, work={"attempts_max": 1}))
        until(lambda: (row := client.show(job)).get("reason") == "diverged" or row["status"] == "succeeded")
        assert client.show(job)["status"] == "succeeded"
        return seen

    return twice


def test_equivalent_model_calls_are_replayed_in_the_order_of_their_requests(twice, world):
    def complete(body):
        world.arrive("order", point := f"reply {len(world.log)}", body)
        return {"content": point}, "stop"

    async def ask(official):
        first = asyncio.ensure_future(ask_with_time(official, "order"))
        # The first request is answered last. In the replay it ends before the others are sent.
        await asyncio.to_thread(until, lambda: first.done() or len(world.log) == 1)
        rest = [await ask_with_time(official, "order") for _ in range(2)]
        world.release()
        return [await first, *rest]

    world.complete = complete
    world.hold("reply 0")
    assert twice(ask) == [["reply 0", "reply 1", "reply 2"]] * 2


def test_64_parallel_model_calls_with_timestamps_are_replayed(twice, world):
    numbers = list(range(64))

    async def ask(official):
        # The replay's first request is the record's last.
        numbers.reverse()
        replies = await asyncio.gather(*(ask_with_time(official, str(number)) for number in numbers))
        return dict(zip(numbers, replies, strict=True))

    assert twice(ask) == [{number: f"echo {number}" for number in numbers}] * 2
    assert len(world.log) == 64


@pytest.mark.parametrize(
    ("protocol", "dropped"),
    [("messages", {"frequency_penalty", "presence_penalty"}), ("responses", {"top_k"})],
)
def test_a_replaced_model_gets_only_the_settings_of_its_protocol(protocol, dropped, client, run, world):
    settings = {"frequency_penalty": 0.5, "presence_penalty": 0.5, "top_k": 5}

    def handler(task) -> str:
        official = task.wrap(openai.OpenAI(base_url=f"{world.url}/own", api_key="own"))
        return official.chat.completions.create(model="own", messages=task.messages, extra_body=settings).object

    assert client.result(job := run(handler, model=f"{protocol}/model")) == "chat.completion"
    [body] = world.bodies(f"/v1/{protocol}")
    assert settings.keys() - json.loads(body).keys() == dropped
    assert set(re.findall(r"does not accept `(\w+)`", anthill("job", "show", job))) == dropped


def test_chat_finds_a_workers_role(client, run):
    def handler(task, message) -> str:
        return message.upper()

    role = client.show(run(handler))["bundle"]
    assert "HELLO" in anthill("chat", role, stdin="hello\n")
