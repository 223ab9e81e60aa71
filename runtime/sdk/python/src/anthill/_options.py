"""The keyword arguments that are passed on to the daemon, for type checkers."""

from collections.abc import Mapping, Sequence
from typing import Any, Literal, TypedDict

Json = Mapping[str, Any]


class Budget(TypedDict, total=False):
    """The limits of a job. `wall` is a duration such as `"10m"`."""

    usd: float | str
    tokens_in: int
    tokens_out: int
    steps: int
    tool_calls: int
    search_steps: int
    agents: int
    wall: int | str


class JobOptions(TypedDict, total=False):
    """The keys of a job file, apart from `bundle` and `goal`."""

    name: str
    model: str | None
    budget: Budget | None
    params: Json | None
    inputs: Sequence[Json] | None
    rows: str | Json | None
    user: str | None
    labels: Mapping[str, str] | None
    tenant: str | None
    draft: bool | None
    shape: str | None
    plan: Json | None
    workspace: bool | Json | None
    review: Json | None
    routing: Json | None
    knowledge: Json | None
    work: Json | None
    output: Json | None


class AskOptions(TypedDict, total=False):
    """The fields of the protocol's `ask`, apart from `prompt`."""

    system: str
    before: Sequence[Json]
    images: Sequence[Json]
    schema: Json
    tools: Sequence[Json]
    tool_choice: str | Json
    temperature: float
    reasoning_effort: str
    answer_tokens_max: int
    lessons: bool
    passed: Json


class RecallOptions(TypedDict, total=False):
    kind: str
    tags: Sequence[str]
    tokens_max: int
    options: Sequence[str]
    episode: str


class OutcomeOptions(TypedDict, total=False):
    cost: float
    tried: str
    why: str
    evidence: str
    used: Sequence[str]
    comment: str
    answer: str


Effect = Literal["read", "idempotent", "write", "ask"]
#: A framework's tool may also be declared to change only the process's memory. It then runs again in a replay.
ToolEffect = Literal["read", "memory", "idempotent", "write", "ask"]
