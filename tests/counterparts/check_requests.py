"""Checks captured model requests against the request types of the vendors' Python SDKs.

Usage: check_requests.py DIRECTORY, the directory that ANTHILL_CAPTURE named during the
tests (tests/kit/src/captured.rs). The SDKs are pinned in sdk-requirements.txt.

Unknown keys, missing required keys, wrong literals and wrong types all fail. The type
hints are walked directly, because pydantic checks `Iterable` lazily and ignores extras.
"""

import json
import sys
from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from pathlib import Path
from types import UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NotRequired,
    Required,
    Union,
    get_args,
    get_origin,
)

from anthropic.types import CacheControlEphemeralParam, message_create_params
from anthropic.types.beta import BetaContextManagementConfigParam
from openai.types import embedding_create_params
from openai.types.chat import completion_create_params
from openai.types.responses import response_create_params
from typing_extensions import get_type_hints, is_typeddict

CHAT, RESPONSES, MESSAGES = "/chat/completions", "/responses", "/messages"
EMBEDDINGS = "/embeddings"

TYPES: dict[str, Any] = {
    CHAT: completion_create_params.CompletionCreateParams,
    RESPONSES: response_create_params.ResponseCreateParams,
    MESSAGES: message_create_params.MessageCreateParams,
    EMBEDDINGS: embedding_create_params.EmbeddingCreateParams,
}

# Documented fields outside the SDKs' types, by the type that they extend.
EXTENSIONS: dict[str, dict[str, Any]] = {
    # Reasoning that compatible servers send and want back (runtime/models/src/remote/provider_state.rs).
    "ChatCompletionAssistantMessageParam": {
        "reasoning": object,  # Ollama, vLLM
        "reasoning_content": object,  # DeepSeek, Kimi, llama.cpp
        "reasoning_details": list[object],  # OpenRouter
        "extra_content": dict[str, object],  # Gemini
    },
    # Gemini's thought signatures, directly and through LiteLLM.
    "ChatCompletionMessageFunctionToolCallParam": {
        "extra_content": dict[str, object],
        "provider_specific_fields": dict[str, object],
    },
    # Gateways pass Anthropic's cache markers on to Claude; llama.cpp has slots.
    "CompletionCreateParamsStreaming": {
        "cache_control": CacheControlEphemeralParam,
        "id_slot": int,
    },
    "ChatCompletionContentPartTextParam": {"cache_control": CacheControlEphemeralParam},
    # The SDK has dropped these, but older Claude models accept them.
    "MessageCreateParamsStreaming": {"temperature": float, "top_p": float},
    # Fields that tests/it/models/requests.rs adds through the `body` setting.
    "MetadataParam": {"team": str, "owner": str},
    # A client's own fields in tests/it/gateway/billing.rs. Compaction is a beta feature.
    # The 12-hour cache has a price in LiteLLM's table, but is not in OpenAI's SDK.
    "MessageCreateParamsNonStreaming": {
        "context_management": BetaContextManagementConfigParam
    },
    "PromptCacheOptions": {"ttl": Literal["30m", "12h"]},
}

# Prefix of the fields that tests add through the `body` setting.
EXTRA_PREFIX = "x_"

HELLO = [{"role": "user", "content": "Hi"}]
VALID: dict[str, dict[str, object]] = {
    CHAT: {"model": "m", "stream": True, "messages": HELLO},
    RESPONSES: {"model": "m", "stream": True, "input": HELLO},
    MESSAGES: {"model": "m", "stream": True, "messages": HELLO, "max_tokens": 1},
    EMBEDDINGS: {"model": "m", "input": ["Hi"]},
}
# Changes that break a valid request, and the error that each must cause.
BROKEN: list[tuple[str, dict[str, object], str]] = [
    (CHAT, {"max_output_tokens": 1}, ".max_output_tokens: unknown key"),
    (CHAT, {"max_tokens": True}, ".max_tokens: unexpected true"),
    (CHAT, {"messages": [{"role": "tool", "content": ""}]}, ".tool_call_id: missing"),
    (CHAT, {"messages": [{**HELLO[0], "reasoning": ""}]}, ".reasoning: unknown key"),
    (RESPONSES, {"reasoning": {"effort": "most"}}, '.effort: unexpected "most"'),
    (RESPONSES, {"tools": [{"type": "function", "name": "f"}]}, ".strict: missing"),
    (RESPONSES, {"cache_control": {"type": "ephemeral"}}, ".cache_control: unknown"),
    (MESSAGES, {"tool_choice": {"type": "required"}}, '.type: unexpected "required"'),
    (MESSAGES, {"system": [{"type": "text", "text": 1}]}, ".text: unexpected 1"),
    (EMBEDDINGS, {"input": {}}, ".input: unexpected {}"),
]


@cache
def fields(kind: Any) -> tuple[dict[str, Any], list[str]]:
    """Returns a TypedDict's fields with their extensions, and the required keys."""
    # With postponed annotations, `__required_keys__` does not see `Required`.
    hints = get_type_hints(kind, include_extras=True)
    origins: dict[str, object] = {key: get_origin(hint) for key, hint in hints.items()}
    required = [
        key
        for key, origin in origins.items()
        if origin is Required
        or (key in kind.__required_keys__ and origin is not NotRequired)
    ]
    return hints | EXTENSIONS.get(kind.__name__, {}), required


def object_errors(value: dict[str, object], kind: Any, path: str) -> Iterator[str]:
    """Yields the ways in which an object differs from a TypedDict."""
    hints, required = fields(kind)
    yield from (f"{path}.{key}: missing" for key in required if key not in value)
    for key, item in value.items():
        if key in hints:
            yield from errors(item, hints[key], f"{path}.{key}")
        elif not key.startswith(EXTRA_PREFIX):
            yield f"{path}.{key}: unknown key"


def union_errors(value: object, members: Iterable[Any], path: str) -> list[str]:
    """Returns nothing if a member fits, and otherwise the errors of the closest one."""
    misses = []
    for member in members:
        found = errors(value, member, path)
        if not found:
            return []
        misses.append(found)
    wrong_kind = tuple(f"{path}{tag}: " for tag in ("", ".type", ".role"))
    return min(
        misses,
        key=lambda found: (any(e.startswith(wrong_kind) for e in found), len(found)),
    )


def errors(value: object, hint: Any, path: str) -> list[str]:
    """Returns the ways in which a JSON value differs from a type hint."""
    origin: object = get_origin(hint)
    args = get_args(hint)
    if origin in (Required, NotRequired, Annotated):
        return errors(value, args[0], path)
    if origin in (Union, UnionType):
        return union_errors(value, args, path)
    if is_typeddict(hint) and isinstance(value, dict):
        return list(object_errors(value, hint, path))
    if origin is dict and isinstance(value, dict):
        return [e for k, v in value.items() for e in errors(v, args[1], f"{path}.{k}")]
    if origin in (list, Iterable, Sequence) and isinstance(value, list):
        return [e for item in value for e in errors(item, args[0], f"{path}[]")]
    if origin is Literal:
        fits = any(type(value) is type(arg) and value == arg for arg in args)
    elif hint is float:
        fits = type(value) in (int, float)
    else:
        # Other classes, such as the SDKs' response models, match no JSON value.
        fits = hint in (object, Any, type(value))
    return [] if fits else [f"{path}: unexpected {json.dumps(value)[:80]}"]


def self_test() -> Iterator[str]:
    """Yields the known requests that the checker misjudges."""
    for endpoint, body in VALID.items():
        yield from errors(body, TYPES[endpoint], f"self-test: {endpoint} body")
    for endpoint, change, wanted in BROKEN:
        found = errors(VALID[endpoint] | change, TYPES[endpoint], "")
        if not any(wanted in error for error in found):
            yield f"self-test: {endpoint} with {change}: wanted `{wanted}`, got {found}"


def main(directory: Path) -> int:
    """Prints each distinct problem, and returns the exit status."""
    problems = dict.fromkeys(self_test(), Path(__file__).name)
    counts = dict.fromkeys(TYPES, 0)
    lines = {
        line: f"{file.name}:{number}"
        for file in sorted(directory.glob("*.jsonl"))
        for number, line in enumerate(file.read_bytes().splitlines(), 1)
    }
    for line, source in lines.items():
        request = json.loads(line)
        endpoint = request["endpoint"]
        counts[endpoint] += 1
        for error in errors(request["body"], TYPES[endpoint], f"{endpoint} body"):
            problems.setdefault(error, source)
    for endpoint in (CHAT, RESPONSES, MESSAGES):
        if counts[endpoint] == 0:
            problems[f"no {endpoint} request was captured"] = str(directory)
    for problem, source in problems.items():
        print(f"{source}: {problem}", file=sys.stderr)
    print(f"checked distinct requests: {counts}; problems: {len(problems)}")
    return 1 if problems else 0


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    sys.exit(main(Path(sys.argv[1])))
