"""Which model answers: a fallback during an outage, a test model, or that of a plain client."""

import json

import httpx2
import openai
import pydantic_ai
import pytest
from agents import Agent
from agents.testing import ScriptedModel, assistant_message
from example_agents import LangChain, OpenAIAgents, PydanticAI, handler_of
from langchain.agents import create_agent
from langchain.agents.middleware import ModelFallbackMiddleware
from langchain_core.language_models import FakeListChatModel
from langchain_core.runnables import RunnableLambda
from langchain_openai import ChatOpenAI
from mock_world import approve
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.models.test import TestModel as OfflineModel
from pydantic_ai.providers.openai import OpenAIProvider

from anthill._run import Run

OWN_MODELS = {"model": None, "work": {"attempts_max": 1}}


@pytest.fixture
def marks(monkeypatch):
    """Whether the model call for each prompt has said that it has a fallback."""
    marks = {}
    for name in "call_model", "acall_model":

        def call(run, route, body, headers, original=getattr(Run, name)):  # noqa: B008
            marks[json.loads(body)["messages"][0]["content"]] = headers.get("anthill-fallback") == "true"
            return original(run, route, body, headers)

        monkeypatch.setattr(Run, name, call)
    return marks


def pydantic_model(world, name):
    return OpenAIChatModel(name, provider=OpenAIProvider(base_url=f"{world.url}/v1", api_key="own"))


def chat_model(world, name):
    return ChatOpenAI(model=name, base_url=f"{world.url}/v1", api_key="own")


def agent_with_fallback(kind, world):
    if kind == "FallbackModel":
        return PydanticAI, pydantic_ai.Agent(FallbackModel(pydantic_model(world, "down"), pydantic_model(world, "up")))
    if kind == "ModelFallback":
        if not (capability := getattr(pydantic_ai.capabilities, kind, None)):
            pytest.skip("this version lacks it")
        fallback = capability(pydantic_model(world, "up"))
        return PydanticAI, pydantic_ai.Agent(pydantic_model(world, "down"), capabilities=[fallback])
    down, up = chat_model(world, "down"), chat_model(world, "up")
    if kind == "with_fallbacks":
        return LangChain, create_agent(down.with_fallbacks([up]))
    return LangChain, create_agent(down, middleware=[ModelFallbackMiddleware(up)])


@pytest.mark.parametrize("kind", ["FallbackModel", "ModelFallback", "with_fallbacks", "middleware"])
def test_a_fallback_model_is_reached_during_an_outage_and_in_its_replay(kind, client, run, world):
    framework, agent = agent_with_fallback(kind, world)
    sent = []

    async def handler(task) -> str:
        durable = task.wrap(agent)
        texts = [await framework.run(durable, "async"), await framework.stream(durable, "stream")]
        texts.append(await task.step("sync", lambda: framework.run_sync(durable, "sync"), effect="read"))
        sent.append(len(world.log))
        await task.step("restart", lambda: None, effect="ask")
        return ", ".join(texts)

    approve(client, job := run(handler, waits=False, **OWN_MODELS))
    assert client.result(job, through_pauses=True) == "echo async, echo stream, echo sync"
    assert [body["model"] for body in world.bodies("model0")] == ["up"] * 3
    assert world.bodies("down") and sent[0] == sent[1]


def test_a_model_call_is_marked_only_if_a_fallback_would_follow_it(client, marks, run, world):
    chat, model = chat_model(world, "up"), pydantic_model(world, "up")

    def handler(task):
        task.wrap(chat)
        chat.with_fallbacks([chat]).invoke("marked")
        chat.invoke("after a chain")
        chat.with_fallbacks([chat], exceptions_to_handle=(openai.RateLimitError,)).invoke("not caught")
        RunnableLambda(lambda _: 1 / 0).with_fallbacks([chat]).invoke("last")
        write = RunnableLambda(lambda text: task.step("write", lambda: chat.invoke(text).text))
        write.with_fallbacks([chat]).invoke("within a step")
        pydantic_ai.Agent(FallbackModel(model, model, fallback_on=(KeyError,))).run_sync("not caught either")

    client.result(run(handler, **OWN_MODELS))
    assert list(marks.values()) == [True] + [False] * 5


def test_a_test_model_stays_offline(client, run, world):
    agents = {
        OpenAIAgents: Agent("offline", model=ScriptedModel([[assistant_message("offline")]])),
        PydanticAI: pydantic_ai.Agent(OfflineModel(custom_output_text="offline")),
        LangChain: create_agent(FakeListChatModel(responses=["offline"])),
    }
    assert [client.result(run(handler_of(*each))) for each in agents.items()] == ["offline"] * 3
    assert world.log == []


class Anthropic(httpx2.Client):
    """Stands in for that client, which is not installed."""


@pytest.mark.parametrize("kind", ["openai", "anthropic"])
def test_a_plain_client_is_recorded(kind, client, run, world):
    def handler(task, prompt) -> str:
        request = {"model": "own", "messages": task.messages, "max_tokens": 500}
        if kind == "openai":
            official = task.wrap(openai.OpenAI(base_url=f"{world.url}/own", api_key="own"))
            text = official.chat.completions.create(**request).choices[0].message.content
        else:
            text = task.wrap(Anthropic()).post(f"{world.url}/own/messages", json=request).json()["content"][0]["text"]
        task.step("restart", lambda: None, effect="ask")
        return text

    approve(client, job := run(handler, waits=False))
    assert (client.result(job, through_pauses=True), world.points("order")) == ("echo order", ["model0"])
    assert client.show(job)["spent"]["tokens_out"] == 100
