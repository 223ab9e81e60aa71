"""Calls every tool of the MCP server with the official Python client, and prints the results as one JSON object.

Usage: mcp_client.py INPUT (URL KEY | PROGRAM ARGUMENT...)
"""

import asyncio
import json
import sys
from typing import Any

import httpx2
from mcp.client.client import Client
from mcp.client.stdio import StdioServerParameters, stdio_client
from mcp.client.streamable_http import streamable_http_client


async def main(folder: str, target: str, *rest: str) -> None:
    if target.startswith("http://"):
        http = httpx2.AsyncClient(
            headers={"Authorization": f"Bearer {rest[0]}"}, trust_env=False, timeout=120
        )
        transport = streamable_http_client(target, http_client=http)
    else:
        transport = stdio_client(StdioServerParameters(command=target, args=list(rest)))
    async with Client(transport) as client:
        seen: dict[str, Any] = {
            "tools": [tool.name for tool in (await client.list_tools()).tools]
        }

        async def call(name: str, **arguments: object) -> Any:
            result = await client.call_tool(name, arguments)
            seen[name] = result.structured_content or result.content[0].text
            return seen[name]

        receipt = (await call("recall", task="Write the date.", kind="dates"))[
            "receipt"
        ]
        await call("outcome", receipt=receipt, score=1, evidence="test")
        seen["claimed"] = seen["outcome"]
        await call("outcome", receipt=receipt, score=1)
        await call(
            "propose", receipt=receipt, polarity="do", text="Write the day first."
        )
        job = await call("submit_job", goal="What moves the sea?", inputs=[folder])
        while (await call("job_status", **job))["status"] == "running":
            await asyncio.sleep(0.1)
        await call("job_result", **job)
        print(json.dumps(seen))


asyncio.run(main(*sys.argv[1:]))
