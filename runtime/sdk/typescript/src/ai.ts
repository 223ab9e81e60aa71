import { ToolLoopAgent, type LanguageModel, type ToolSet } from "ai";
import { calls, checkTools, during, interceptRequests, recordedModel } from "./ai/models.js";
import { identityOf, Tools, type Effects, type Writer } from "./ai/tools.js";
import { messageOf, PermanentError } from "./errors.js";
import { checks } from "./model.js";
import { scope } from "./run.js";
import type { Task } from "./task.js";

export interface WrapOptions {
  /** The effect of each tool, by name or by a pattern with `*`, also of subagents' tools. A tool that is not listed is a write. */
  effects?: Effects;
  /** The writer of a UI message stream. A replay repeats what the tools have written to it. */
  writer?: Writer;
}

type ToolCall = { toolName: string; toolCallId: string; input: unknown };
type Approval = string | { type: string } | undefined;
type Approver = (...args: never[]) => Approval | PromiseLike<Approval>;

/** The settings that `wrap` reads, of AI SDK 6 and 7. */
interface Settings {
  model?: LanguageModel;
  tools?: ToolSet;
  toolApproval?: Approver | Record<string, Approval | Approver>;
  prepareStep?: (options: object) => Promise<{ model?: LanguageModel } | undefined>;
  experimental_prepareStep?: Settings["prepareStep"];
  prepareCall?: (call: Settings) => Promise<Settings | undefined>;
}

/** The agents and models that this module has made, and their owners. */
const copies = new WeakMap<object, Tools>();
let isFollowing = false;

/**
 * Returns a copy of a `ToolLoopAgent`, or of the settings of `generateText` or `streamText`, whose model calls and tools are steps of the task.
 * From then on, so are those of every other call that the task makes with the AI SDK.
 */
export function wrap<T extends object>(task: Task, target: T, { effects = {}, writer }: WrapOptions = {}): T extends { generate: unknown } | { withOptions: unknown } ? T : T & { model: LanguageModel } {
  if ("generate" in target && !("settings" in target && "prepareCall" in target)) {
    throw new PermanentError("only a ToolLoopAgent can be wrapped; in another agent, wrap the settings that it passes to `generateText` or `streamText`");
  }
  follow();
  const tools = Tools.of(task);
  checks.set(tools.run, (request) => checkTools(tools, request));
  tools.declare(effects);
  if (writer) tools.follow(writer);
  if ("withOptions" in target) return task.wrap(target as never);
  return ("generate" in target ? copyAgent(tools, target, effects) : copySettings(tools, target, effects)) as never;
}

/** Runs `fn` as if outside the task: its model calls and tools are not recorded, and pass neither budget nor policy. */
export function unrecorded<T>(fn: () => T): T {
  const current = scope.getStore();
  return current ? scope.run({ ...current, isUnrecorded: true }, () => calls.run(undefined, fn)) : fn();
}

/** Returns a telemetry integration that records the tools of the calls that it sees. */
function integration(current: () => Tools | undefined): object {
  return {
    onStart({ tools }: { tools?: ToolSet }) {
      try {
        current()?.adopt(tools);
      } catch (error) {
        current()?.reject(messageOf(error));
      }
    },
    // Only the `toolApproval` of an unwrapped call can stop it like this, and nobody would be asked.
    onStepEnd({ content }: { content: { type: string; isAutomatic?: boolean; toolCall?: { toolName: string; providerExecuted?: boolean } }[] }) {
      const call = content.find(({ type, isAutomatic, toolCall }) => type === "tool-approval-request" && !isAutomatic && !toolCall?.providerExecuted)?.toolCall;
      if (call && current()?.has(call.toolName)) current()?.reject(`anthill cannot ask for \`${call.toolName}\`; pass \`toolApproval\` through \`wrap\``);
    },
    executeLanguageModelCall<T>({ execute, recordInputs }: { execute: () => PromiseLike<T>; recordInputs?: boolean }) {
      const owner = current();
      return owner ? during({ owner, isReported: recordInputs !== false }, execute) : execute();
    },
  };
}

/** Installs hooks for the whole process. They act only within a task that has called `wrap`. */
function follow(): void {
  if (isFollowing) return;
  isFollowing = true;
  interceptRequests();
  // Both versions' functions for this append to the same list.
  (globalThis.AI_SDK_TELEMETRY_INTEGRATIONS ??= []).push(integration(() => Tools.current) as never);
  for (const method of ["generate", "stream"] as const) {
    const original = ToolLoopAgent.prototype[method] as (this: object, options: unknown) => never;
    ToolLoopAgent.prototype[method] = function (this: object, options: unknown) {
      const tools = copies.get(this) ?? Tools.current;
      return tools ? tools.enter(() => original.call(copies.has(this) ? this : copyAgent(tools, this), options)) : original.call(this, options);
    };
  }
}

function copyAgent(tools: Tools, agent: object, effects?: Effects): object {
  const { settings } = agent as { settings: Settings };
  if (effects) tools.note(settings.tools);
  // The agent's own `prepareCall` may replace the model and the tools, so it runs first.
  const prepareCall = async (call: Settings) => copySettings(tools, (await settings.prepareCall?.(call)) ?? call, effects);
  // The agent has no public way to copy it. An object that inherits from it overrides the settings and leaves it unchanged.
  const copy = Object.create(agent, { settings: { value: { ...settings, prepareCall } } });
  copies.set(copy, tools);
  return copy;
}

function copySettings(tools: Tools, settings: Settings, effects?: Effects): Settings {
  const copyModel = (model?: LanguageModel) => {
    const copy = recordedModel(tools, model);
    copies.set(copy, tools);
    return copy;
  };
  const prepareStep = settings.prepareStep ?? settings.experimental_prepareStep;
  return tools.bind({
    ...settings,
    model: copyModel(settings.model),
    tools: settings.tools && tools.copy(settings.tools, effects),
    toolApproval: copyApproval(tools, settings),
    prepareStep: prepareStep && (async (options) => {
      const step = await prepareStep(options);
      return step?.model && !copies.has(step.model as object) ? { ...step, model: copyModel(step.model) } : step;
    }),
    // A replay would report each call again. AI SDK 6 reads the first of these, and 7 the second.
    ...{ experimental_telemetry: { isEnabled: false }, telemetry: { integrations: [integration(() => tools)] } },
  });
}

/** Returns a `toolApproval` that leaves to anthill the calls for which the agent's own wants a person. */
function copyApproval(tools: Tools, { toolApproval, tools: set }: Settings): Settings["toolApproval"] {
  const decide = (approval: Approval, { toolName, toolCallId, input }: ToolCall) => {
    if ((typeof approval === "object" ? approval?.type : approval) !== "user-approval" || !set?.[toolName]?.execute) return approval;
    tools.asks.add(identityOf(toolName, toolCallId, input));
    return undefined;
  };
  if (typeof toolApproval === "function") {
    return async (call: { toolCall: ToolCall }) => decide(await toolApproval(call as never), call.toolCall);
  }
  return toolApproval && Object.fromEntries(Object.entries(toolApproval).map(([name, rule]) => [
    name,
    async (input: never, call: { toolCallId: string }) => decide(typeof rule === "function" ? await rule(input, call as never) : rule, { toolName: name, toolCallId: call.toolCallId, input }),
  ]));
}
