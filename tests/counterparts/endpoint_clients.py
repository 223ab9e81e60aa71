"""The vendors' own clients through the model endpoint (tests/it/gateway/endpoint.rs).

Usage: endpoint_clients.py URL KEY MODEL. The model asks for the tool `look` once if it
is offered, and otherwise says "Hello.".
"""

import json
import sys
from typing import Any

from anthropic import Anthropic
from openai import OpenAI
from openresponses_types import ResponseResource

URL, KEY, MODEL = sys.argv[1:4]
IS_TRANSLATED = sys.argv[4:] == ["translated"]
SCHEMA = {"type": "object", "properties": {"at": {"type": "string"}}}
FUNCTION = {"name": "look", "parameters": SCHEMA, "strict": False}
PROMPT = {"role": "user", "content": "Find it."}
openai: Any = OpenAI(base_url=f"{URL}/v1", api_key=KEY, max_retries=0)
anthropic: Any = Anthropic(base_url=URL, api_key=KEY, max_retries=0)


def chat(streams: bool, **request: Any) -> Any:
    if not streams:
        return openai.chat.completions.create(model=MODEL, **request).choices[0].message
    with openai.chat.completions.stream(model=MODEL, **request) as stream:
        return stream.get_final_completion().choices[0].message


def responses(streams: bool, **request: Any) -> Any:
    if streams:
        with openai.responses.stream(model=MODEL, **request) as stream:
            return stream.get_final_response()
    raw = openai.responses.with_raw_response.create(model=MODEL, **request)
    if IS_TRANSLATED:
        ResponseResource.model_validate_json(raw.text)
    return raw.parse()


def messages(streams: bool, **request: Any) -> Any:
    if not streams:
        return anthropic.messages.create(model=MODEL, max_tokens=99, **request)
    with anthropic.messages.stream(model=MODEL, max_tokens=99, **request) as stream:
        return stream.get_final_message()


def use_tools(streams: bool) -> None:
    tools: list[Any] = [{"type": "function", "function": {**FUNCTION, "strict": True}}]
    message = chat(streams, messages=[PROMPT], tools=tools)
    [call] = message.tool_calls
    assert json.loads(call.function.arguments) == {"at": "ants"}
    function = {"name": call.function.name, "arguments": call.function.arguments}
    calls = [{"id": call.id, "type": "function", "function": function}]
    turns: list[Any] = [PROMPT, {"role": "assistant", "tool_calls": calls}]
    turns.append({"role": "tool", "tool_call_id": call.id, "content": "found"})
    assert chat(streams, messages=turns, tools=tools).content == "Hello."

    tools = [{"type": "function", **FUNCTION}]
    response = responses(streams, input="Find it.", tools=tools)
    [call] = response.output
    assert json.loads(call.arguments) == {"at": "ants"}
    turns = [{"type": "function_call_output", "call_id": call.call_id, "output": "x"}]
    after = {"previous_response_id": response.id, "tools": tools}
    assert responses(streams, input=turns, **after).output_text == "Hello."

    tools = [{"name": "look", "input_schema": SCHEMA}]
    message = messages(streams, messages=[PROMPT], tools=tools)
    [call] = [block for block in message.content if block.type == "tool_use"]
    assert (call.input, message.stop_reason) == ({"at": "ants"}, "tool_use")
    result = {"type": "tool_result", "tool_use_id": call.id, "content": "found"}
    turns = [PROMPT, {"role": "assistant", "content": [call]}]
    turns.append({"role": "user", "content": [result]})
    message = messages(streams, messages=turns, tools=tools)
    assert (message.content[0].text, message.usage.output_tokens) == ("Hello.", 50)


for client in openai, anthropic:
    assert MODEL in [model.id for model in client.models.list()]
use_tools(streams=False)
use_tools(streams=True)
