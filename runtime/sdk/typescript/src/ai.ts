import { isDeepStrictEqual } from "node:util";
import { createOpenAICompatible } from "@ai-sdk/openai-compatible";
import { asSchema, type LanguageModel, type Tool, type ToolExecutionOptions, type ToolSet } from "ai";
import { NoEffectError, PermanentError } from "./errors.js";
import type { Effect } from "./protocol.js";
import type { Task } from "./task.js";

export interface WrapOptions {
  /** The effect of each tool, by name. A tool that is not listed is a write. */
  effects?: Record<string, Effect>;
}

/** The settings that `wrap` reads. */
interface Settings {
  tools?: ToolSet;
  prepareStep?: (options: unknown) => Promise<object | undefined>;
  experimental_prepareStep?: Settings["prepareStep"];
  prepareCall?: (call: Settings) => Promise<Settings | undefined>;
}

/**
 * Returns a copy of a `ToolLoopAgent`, or of the settings of `generateText` or `streamText`, whose model calls and tools are steps of the task.
 */
export function wrap<T extends object>(task: Task, target: T, { effects = {} }: WrapOptions = {}): T extends { generate: unknown } ? T : T & { model: LanguageModel } {
  if (!("generate" in target)) return wrapSettings(task, target, effects) as never;

  // The agent has no public way to copy it. An object that inherits from it overrides the settings and leaves it unchanged.
  const { settings } = target as { settings?: Settings };
  if (!settings || !("prepareCall" in target)) {
    throw new PermanentError("only a ToolLoopAgent can be wrapped; in another agent, wrap the settings that it passes to `generateText` or `streamText`");
  }
  // The agent's own `prepareCall` may replace the model and the tools, so it runs first.
  const prepareCall = async (call: Settings) => wrapSettings(task, (await settings.prepareCall?.(call)) ?? call, effects, settings.tools);
  return Object.create(target, { settings: { value: { ...settings, prepareCall } } });
}

function wrapSettings(task: Task, settings: Settings, effects: Record<string, Effect>, inactive?: ToolSet): object {
  const names = Object.keys({ ...inactive, ...settings.tools });
  for (const [name, effect] of Object.entries(effects)) {
    if (!names.includes(name)) throw new PermanentError(`\`effects\` names \`${name}\`, which is not a tool; the tools are: ${names.join(", ") || "none"}`);
    if (!["read", "write", "ask"].includes(effect)) throw new PermanentError(`invalid effect \`${effect}\` of \`${name}\`; use read, write or ask`);
  }
  // Under this name, `providerOptions.openai` is translated or rejected by the daemon instead of being dropped.
  const model = createOpenAICompatible({ ...task.openai, name: "openai", includeUsage: true, supportsStructuredOutputs: true })("task");
  const tools = Object.entries(settings.tools ?? {}).map(([name, tool]) => [name, wrapTool(task, name, tool, Object.hasOwn(effects, name) ? effects[name] : "write")]);
  const prepareStep = settings.prepareStep ?? settings.experimental_prepareStep;
  return {
    ...settings,
    model,
    tools: settings.tools && Object.fromEntries(tools),
    prepareStep: prepareStep && (async (options: unknown) => ({ ...(await prepareStep(options)), model })),
    maxRetries: 0,
    experimental_telemetry: { isEnabled: false },
  };
}

function wrapTool(task: Task, name: string, tool: Tool, declared?: Effect): Tool {
  if (tool.type === "provider") {
    throw new PermanentError(`tool \`${name}\` is defined by a provider, so its calls cannot be recorded; replace it with a function tool that has \`execute\``);
  }
  const { execute, needsApproval } = tool;
  // The AI SDK runs nothing for such a tool: it returns the call to the handler.
  if (!execute) return tool;
  if (!/^[\w-]{1,64}$/.test(name)) throw new PermanentError(`invalid tool name \`${name}\`; use 1 to 64 letters, digits, \`_\` and \`-\``);
  const notes = new Map<string, string>();

  const run = async (input: unknown, args: object, options: ToolExecutionOptions) => {
    // The input may hold values that JSON does not preserve, so it is replaced only if an approver has edited it.
    if (!isDeepStrictEqual(args, JSON.parse(JSON.stringify(input)))) {
      const checked = await asSchema(tool.inputSchema).validate?.(args);
      if (checked?.success === false) throw new NoEffectError(`the approved arguments are invalid: ${checked.error.message}`);
      input = args;
    }
    const abortSignal = options.abortSignal ? AbortSignal.any([task.signal, options.abortSignal]) : task.signal;
    const output = await execute.call(tool, input, { ...options, abortSignal });
    if (!output?.[Symbol.asyncIterator]) return output;
    let last;
    for await (const part of output) last = part;
    return last;
  };

  return {
    ...tool,
    needsApproval: undefined,
    // The AI SDK reports what this throws, such as a denial, to the model as the tool's result.
    execute: async (input, options) => {
      const key = options.toolCallId;
      const asks = typeof needsApproval === "function" ? await needsApproval(input, options) : needsApproval;
      notes.delete(key);
      return task.step(name, (args) => run(input, args, options), { key, args: input as object, effect: asks ? "ask" : declared, onNote: (note) => notes.set(key, note) });
    },
    toModelOutput: async (call) => {
      const note = notes.get(call.toolCallId);
      // A draft's result does not have the shape that the tool's own function expects.
      const own = note && call.output?.draft === true ? undefined : await tool.toModelOutput?.(call);
      const output = own ?? (typeof call.output === "string" ? { type: "text", value: call.output } : { type: "json", value: call.output });
      return note ? { type: "json", value: { result: "value" in output ? output.value : null, note } } : output;
    },
  } as Tool;
}
