"""The same agent in each framework, written without regard to anthill, and how to run it.

Their own models point to the mock under a path that is not a provider's, so a call that bypasses the daemon is logged.
"""

import agents
import pydantic_ai
from langchain.agents import create_agent
from langchain_core.language_models import SimpleChatModel
from langchain_openai import ChatOpenAI
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from mock_world import call_shop
from openai import AsyncOpenAI
from pydantic_ai.models import Model
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider


class ForeignChatModel(SimpleChatModel):
    """A LangChain model whose provider has a protocol of its own."""

    @property
    def _llm_type(self):
        return "foreign"

    def _call(self, *_, **__):
        return "unrecorded"


class ForeignModel(Model):
    """The same for pydantic-ai."""

    model_name = system = "foreign"

    async def request(self, *_):
        raise AssertionError("the call was not recorded")


def shop_tools(shop):
    def search(order: str, page: int) -> str:
        """Looks up an order."""
        return call_shop(shop, "search", order, page=page)

    def refund(order: str, amount: int) -> str:
        """Refunds an order."""
        return call_shop(shop, "refund", order, amount=amount)

    return [search, refund]


class PydanticAI:
    @staticmethod
    def agent(shop, tools, **options):
        model = OpenAIChatModel("own", provider=OpenAIProvider(base_url=f"{shop}/own", api_key="own"))
        return pydantic_ai.Agent(model, instructions="Help.", tools=tools, **options)

    @staticmethod
    async def run(agent, prompt):
        return (await agent.run(prompt)).output

    @staticmethod
    def run_sync(agent, prompt):
        return agent.run_sync(prompt).output

    @staticmethod
    async def stream(agent, prompt):
        async with agent.run_stream(prompt) as result:
            return await result.get_output()


class OpenAIAgents:
    @staticmethod
    def agent(shop, tools, name="support", **options):
        model = agents.OpenAIResponsesModel("own", AsyncOpenAI(base_url=f"{shop}/own", api_key="own"))
        tools = [agents.function_tool(tool) if callable(tool) else tool for tool in tools]
        return agents.Agent(name=name, instructions="Help.", model=model, tools=tools, **options)

    @staticmethod
    async def run(agent, prompt):
        return (await agents.Runner.run(agent, prompt)).final_output

    @staticmethod
    def run_sync(agent, prompt):
        return agents.Runner.run_sync(agent, prompt).final_output

    @staticmethod
    async def stream(agent, prompt):
        result = agents.Runner.run_streamed(agent, prompt)
        async for _ in result.stream_events():
            pass
        return result.final_output


class LangChain:
    @staticmethod
    def agent(shop, tools, **options):
        model = ChatOpenAI(model="own", base_url=f"{shop}/own", api_key="own")
        return create_agent(model, tools, system_prompt="Help.", **options)

    @staticmethod
    async def run(agent, prompt):
        return (await agent.ainvoke({"messages": [("user", prompt)]}))["messages"][-1].text

    @staticmethod
    def run_sync(agent, prompt):
        return agent.invoke({"messages": [("user", prompt)]})["messages"][-1].text

    @staticmethod
    async def stream(agent, prompt):
        chunks = agent.astream({"messages": [("user", prompt)]}, stream_mode="messages")
        return "".join([chunk.text async for chunk, source in chunks if source["langgraph_node"] == "model"])


FRAMEWORKS = {"pydantic-ai": PydanticAI, "openai-agents": OpenAIAgents, "langchain": LangChain}


def handler_of(framework, agent, **effects):
    async def handler(task, prompt) -> str:
        return await framework.run(task.wrap(agent, effects=effects), prompt)

    return handler


def graph_handler(shop, **effects):
    """Returns the handler of a LangGraph graph that is built by hand."""
    tools = shop_tools(shop)
    own_model = ChatOpenAI(model="own", base_url=f"{shop}/own", api_key="own")

    def handler(task, prompt) -> str:
        model = task.wrap(own_model).bind_tools(tools)
        graph = StateGraph(MessagesState).set_entry_point("think")
        graph.add_node("think", lambda state: {"messages": [model.invoke(state["messages"])]})
        graph.add_node("tools", task.wrap(ToolNode(tools), effects=effects))
        graph.add_conditional_edges("think", tools_condition).add_edge("tools", "think")
        return LangChain.run_sync(graph.compile(), prompt)

    return handler
