"""The official `openai` client through the model endpoint, with an ordinary key."""

import base64
import json
import os
import re
import struct
import subprocess
import zlib
from pathlib import Path

import openai
import pytest

from anthill import Client

GUIDE = Path(__file__).parents[4] / "docs/guides/model-endpoint.md"
FUNCTION = {
    "name": "search",
    "strict": True,
    "parameters": {
        "type": "object",
        "properties": {"page": {"type": "integer"}},
        "required": ["page"],
        "additionalProperties": False,
    },
}


def one_pixel():
    chunks = b"IHDR" + struct.pack(">IIBBBBB", 1, 1, 8, 0, 0, 0, 0), b"IDAT" + zlib.compress(b"\0\0"), b"IEND"
    body = b"".join(struct.pack(">I", len(each) - 4) + each + struct.pack(">I", zlib.crc32(each)) for each in chunks)
    return "data:image/png;base64," + base64.b64encode(b"\x89PNG\r\n\x1a\n" + body).decode()


@pytest.fixture
def anthill_config(anthill_config):
    return f"{anthill_config}serve.tenants.poor.budget.day = {{ tokens_out = 200 }}\n"


@pytest.fixture
def new_key(anthill_daemon):
    def new_key(*options):
        command = [os.environ.get("ANTHILL_BIN", "anthill"), "key", "create", "app", "--role", "developer", *options]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    return new_key


@pytest.fixture
def official(anthill_daemon, new_key):
    with openai.OpenAI(base_url=f"{anthill_daemon.url}/v1", api_key=new_key(), max_retries=0) as official:
        yield official


def assert_provider_saw_round_trips(world, count):
    assert [point for _, point, _ in world.log] == ["model0", "model1"] * count
    for body in world.bodies("model1"):
        user, called, returned = body["messages"][-3:]
        assert [part["image_url"]["url"] for part in user["content"] if "image_url" in part] == [one_pixel()]
        assert returned["tool_call_id"] == called["tool_calls"][0]["id"]
        assert body["tools"][0]["function"]["parameters"] == FUNCTION["parameters"]


def test_chat_completions(client, official, world):
    completions = official.chat.completions

    def plain(**request):
        choice = (completion := completions.create(**request)).choices[0]
        assert completion.usage.completion_tokens == 100
        return choice.message.model_dump(), choice.finish_reason

    def streamed(**request):
        *chunks, last = completions.create(**request, stream=True, stream_options={"include_usage": True})
        assert last.usage.completion_tokens == 100
        deltas = [chunk.choices[0].delta for chunk in chunks]
        calls = [call.model_dump(exclude={"index"}) for delta in deltas for call in delta.tool_calls or ()]
        text = "".join(delta.content or "" for delta in deltas)
        return {"role": "assistant", "content": text, "tool_calls": calls}, chunks[-1].choices[0].finish_reason

    def helper(**request):
        with completions.stream(**request) as stream:
            text = "".join(event.delta for event in stream if event.type == "content.delta")
            choice = stream.get_final_completion().choices[0]
        assert text == (choice.message.content or "")
        return choice.message.model_dump(), choice.finish_reason

    world.script = lambda _: [[("search", {"page": 1})]]
    for call in plain, streamed, helper:
        content = [{"type": "text", "text": "Look."}, {"type": "image_url", "image_url": {"url": one_pixel()}}]
        messages = [{"role": "user", "content": content}]
        request = {"model": "mock/model", "tools": [{"type": "function", "function": FUNCTION}]}
        message, reason = call(messages=messages, **request)
        [tool_call] = message["tool_calls"]
        assert (reason, json.loads(tool_call["function"]["arguments"])) == ("tool_calls", {"page": 1})
        messages += [message, {"role": "tool", "tool_call_id": tool_call["id"], "content": "found it"}]
        message, reason = call(messages=messages, **request)
        assert (message["content"], reason) == ("found it", "stop")
    assert_provider_saw_round_trips(world, 3)
    assert [job["spent"]["tokens_out"] for job in client.jobs()] == [100] * 6


def test_responses(client, official, world):
    def streamed(**request):
        *events, last = official.responses.create(**request, stream=True)
        assert (events[0].type, last.type) == ("response.created", "response.completed")
        deltas = [event.delta for event in events if event.type == "response.output_text.delta"]
        assert "".join(deltas) == last.response.output_text
        return last.response

    def helper(**request):
        with official.responses.stream(**request) as stream:
            text = "".join(event.delta for event in stream if event.type == "response.output_text.delta")
            response = stream.get_final_response()
        assert text == response.output_text
        return response

    world.script = lambda _: [[("search", {"page": 1})]]
    for call in official.responses.create, streamed, helper:
        content = [{"type": "input_text", "text": "Look."}, {"type": "input_image", "image_url": one_pixel()}]
        items = [{"role": "user", "content": content}]
        request = {"model": "mock/model", "tools": [{"type": "function", **FUNCTION}]}
        [tool_call] = call(input=items, **request).output
        assert (tool_call.name, json.loads(tool_call.arguments)) == ("search", {"page": 1})
        items += [tool_call, {"type": "function_call_output", "call_id": tool_call.call_id, "output": "found it"}]
        response = call(input=items, **request)
        assert (response.output_text, response.status, response.usage.output_tokens) == ("found it", "completed", 100)
    assert_provider_saw_round_trips(world, 3)
    assert [job["spent"]["tokens_out"] for job in client.jobs()] == [100] * 6


def test_a_spent_budget_is_status_402(anthill_daemon, new_key, world):
    with openai.OpenAI(base_url=f"{anthill_daemon.url}/v1", api_key=new_key("--tenant", "poor")) as poor:
        request = {"model": "mock/model", "input": "Hi", "max_output_tokens": 100}
        assert [poor.responses.create(**request).output_text for _ in range(2)] == ["echo Hi"] * 2
        for stream in False, True:
            with pytest.raises(openai.APIStatusError) as caught:
                poor.responses.create(**request, stream=stream)
            assert (caught.value.status_code, caught.value.code) == (402, "AH0722")
    assert len(world.log) == 2


def test_a_refused_field_is_named(official, world):
    for field, value in {"n": 2, "service_tier": "priority", "web_search_options": {}}.items():
        with pytest.raises(openai.BadRequestError, match=f"`{field}`"):
            official.chat.completions.create(
                model="mock/model", messages=[{"role": "user", "content": "Hi"}], **{field: value}
            )
    for name, fields in [
        ("`background`", {"background": True}),
        ("`previous_response_id`", {"previous_response_id": "resp_1"}),
        ("web_search", {"tools": [{"type": "web_search"}]}),
    ]:
        with pytest.raises(openai.BadRequestError, match=name):
            official.responses.create(model="mock/model", input="Hi", **fields)
    assert world.log == []


def test_with_lessons_the_id_of_a_response_is_a_receipt(anthill_daemon, new_key, official):
    request = {"model": "mock/model", "extra_headers": {"anthill-lessons": "billing"}}
    with official.responses.stream(input="Hi", **request) as stream:
        streamed = stream.get_final_response()
    completion = official.chat.completions.create(messages=[{"role": "user", "content": "Hi"}], **request)
    with Client(anthill_daemon.url, new_key("--evidence", "verifier")) as checker:
        for response in streamed, completion:
            assert [checker.outcome(response.id, 1)["status"] for _ in range(2)] == ["counted", "duplicate"]


def test_the_first_example_of_the_guide(anthill_daemon, new_key):
    example = re.search(r"```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    assert "http://127.0.0.1:7700" in example
    names = {"ANTHILL_KEY": new_key()}
    exec(example.replace("http://127.0.0.1:7700", anthill_daemon.url), names)
    with names["client"]:
        assert names["reply"].output_text == "echo Name a kind of ant."
