// An agent that knows nothing about anthill. Its own model is the mock, without a daemon in between.

import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { stepCountIs, tool, ToolLoopAgent } from "ai";
import { z } from "zod";
import { shop } from "./mock.js";

export function settingsFor(url) {
  const shopTool = (kind) =>
    tool({
      description: kind,
      inputSchema: z.object({ order: z.number() }),
      execute: ({ order }, { messages }) => shop(url, messages[0].content, kind, order),
    });
  return {
    model: createOpenAICompatible({ name: "own", apiKey: "own-key", includeUsage: true, baseURL: `${url}/v1` })("own-model"),
    tools: { search: shopTool("search"), refund: shopTool("refund") },
    stopWhen: stepCountIs(1000),
  };
}

export const agent = new ToolLoopAgent(settingsFor(process.env.MOCK));
