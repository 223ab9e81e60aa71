// The AI SDK's tool calls as steps.

import { isDeepStrictEqual } from "node:util";
import { asSchema, type Tool, type ToolSet } from "ai";
import { messageOf, NoEffectError, PauseError, PermanentError, StepError } from "../errors.js";
import { changesBefore } from "../exceptions.js";
import type { ToolEffect } from "../protocol.js";
import { scope, type OpenStep, type Run } from "../run.js";
import { UNRECORDED, UNRECORDED_READ } from "../step.js";
import { Task } from "../task.js";
import { restore, watch, type Changes } from "./context.js";

export type Effects = Record<string, ToolEffect>;
export interface Writer {
  write(part: never): void;
  merge(stream: never): void;
}
type Args = Record<string, unknown>;
type Invoke = (args: Args) => Promise<unknown>;
/** Runs a function as the step of a tool's call. */
type Take = (fn: (args: Args) => unknown) => Promise<unknown>;

/** From the least careful to the most. */
const EFFECTS = ["read", "memory", "idempotent", "write", "ask"];
const CONTEXT = "anthill/context";
const ADMITTED = "anthill/admitted";
/** The members of a tool that recording replaces. */
const MEMBERS = ["execute", "needsApproval", "toModelOutput"] as const;

/** The step whose approval lets a task continue without a tool's changes. */
const CONFIRMATION = "continue_without_changes";

/** A tool's value with its changes. */
type Envelope = { [CONTEXT]: Changes; at: number; parts?: unknown[]; value?: unknown };

/** One call of a tool. `hasAccess` is whether it can change its context or write to the UI stream. */
type Call = { name: string; key: string; context: unknown; hasAccess: boolean; isWrite: boolean };

/** The options of `execute` in AI SDK 6 and 7. */
interface CallOptions {
  toolCallId: string;
  /** One object for all calls of one reply. */
  messages?: object;
  abortSignal?: AbortSignal;
  context?: unknown;
  experimental_context?: unknown;
}

const byRun = new WeakMap<Run, Tools>();
/** By the `execute` of a recorded tool: its owner, its name, the tool, the members that it has replaced, and whether `wrap` has made it. */
const recorded = new WeakMap<object, { owner: Tools; name: string; tool: Tool; members: Partial<Tool>; isWrapped: boolean }>();
const redirected = new WeakSet<Tool>();

/** The tools of all agents that one task runs. */
export class Tools {
  readonly run: Run;
  readonly #effects = new Map<string, ToolEffect>();
  /** The tools of the agents that the handler has wrapped. */
  readonly #wrappedNames = new Set<string>();
  readonly #adopted = new WeakMap<Tool, { name: string; copy: Tool }>();
  readonly #recordedNames = new Set<string>();
  /** The identities of the calls for which an agent's `toolApproval` wants a person. */
  readonly asks = new Set<string>();
  /** By context: when the value of each field was recorded. */
  readonly #times = new WeakMap<object, Map<string, number>>();
  /** The latest of these times, in microseconds. */
  #time = 0;
  /** By reply of a model: the end of all its calls so far, and of the latest with the effect `memory`. */
  readonly #turns = new WeakMap<object, { all?: Promise<unknown>; memory?: Promise<unknown> }>();
  #writer: Writer | undefined;
  /** By step: the parts that it has written to the UI stream. Null stands for a merged stream. */
  readonly #written = new WeakMap<OpenStep, unknown[]>();

  private constructor(readonly task: Task) {
    this.run = Task.runOf(task);
    byRun.set(this.run, this);
  }

  static of(task: Task): Tools {
    return byRun.get(Task.runOf(task)) ?? new Tools(task);
  }

  /** The tools of the task that the caller is in, once its handler has called `wrap`. */
  static get current(): Tools | undefined {
    const current = scope.getStore();
    return current && !current.isUnrecorded ? byRun.get(current.run) : undefined;
  }

  /** Runs `fn` in this task, also if the caller is in none or in another. */
  enter<T>(fn: () => T): T {
    return scope.getStore()?.run === this.run ? fn() : scope.run({ run: this.run, steps: [] }, fn);
  }

  /** Returns a copy of an object whose functions run in this task. */
  bind<T extends object>(object: T): T {
    const apply = (fn: () => unknown, self: unknown, args: unknown[]) => this.enter(() => Reflect.apply(fn, self, args));
    const functions = Object.entries(object).filter(([, value]) => typeof value === "function");
    return { ...object, ...Object.fromEntries(functions.map(([name, fn]) => [name, new Proxy(fn, { apply })])) };
  }

  /** Fails the task, even if the AI SDK swallows the error that this returns. */
  reject(message: string): Error {
    return (this.run.closed ??= new PermanentError(message));
  }

  /** Adds the effects of tools. Of two for one name, the more careful one applies. */
  declare(effects: Effects): void {
    for (const [name, effect] of Object.entries(effects)) {
      if (!EFFECTS.includes(effect)) throw new PermanentError(`invalid effect \`${effect}\` of \`${name}\`; use read, memory, idempotent, write or ask`);
      if (EFFECTS.indexOf(effect) > EFFECTS.indexOf(this.#effects.get(name) ?? "")) this.#effects.set(name, effect);
    }
  }

  /** Records what tools write to a UI message stream. They already hold the writer, so it is changed in place. */
  follow(writer: Writer): void {
    if (writer === this.#writer) return;
    if (this.#writer) throw new PermanentError("the task already has another `writer`; let its tools write to one stream");
    this.#writer = writer;
    for (const method of ["write", "merge"] as const) {
      const original = writer[method];
      writer[method] = (part) => {
        for (const step of this.run.steps) this.#written.get(step)?.push(method === "write" ? JSON.parse(JSON.stringify(part)) : null);
        original.call(writer, part);
      };
    }
  }

  /** Returns whether the calls of a tool with this name are steps. */
  has(name: string): boolean {
    return this.#recordedNames.has(name);
  }

  /** Notes the tools that a wrapped agent has, although a call may leave some out. */
  note(tools: ToolSet = {}): void {
    for (const name of Object.keys(tools)) this.#wrappedNames.add(name);
  }

  /** Returns recorded copies of an agent's tools. `own` has the effects that it was wrapped with, if it was. */
  copy(tools: ToolSet, own?: Effects): ToolSet {
    if (own) this.note(tools);
    this.#checkNames(tools);
    const effectOf = (name: string) => this.#effectOf(name, own && new Map(Object.entries(own)));
    return Object.fromEntries(Object.entries(tools).map(([name, tool]) => [name, !own && this.#isRecorded(name, tool) ? tool : this.#record(name, tool, Boolean(own), effectOf(name))]));
  }

  /**
   * Records the tools of a call that is already running. The AI SDK has no hook that can replace a result, so their members become
   * accessors, which return those of a recorded copy within this task and the original ones everywhere else.
   */
  adopt(tools: ToolSet = {}): void {
    const copies = this.copy(tools);
    for (const [name, tool] of Object.entries(tools)) {
      const other = this.#adopted.get(tool)?.name ?? name;
      if (other !== name) throw new PermanentError(`\`${name}\` and \`${other}\` are one object, so their calls cannot be told apart; pass the call's settings through \`wrap\``);
      if (copies[name] === tool) continue;
      this.#adopted.set(tool, { name, copy: copies[name]! });
      if (redirected.has(tool)) continue;
      if (!Object.isExtensible(tool)) throw new PermanentError(`tool \`${name}\` is frozen, so its calls cannot be recorded; pass the call's settings through \`wrap\``);
      for (const member of MEMBERS) {
        let original = tool[member];
        const get = () => {
          const current = Tools.current;
          const adopted = current && current.#adopted.get(tool);
          return adopted ? adopted.copy[member] : original;
        };
        Object.defineProperty(tool, member, { get, set: (value) => (original = value), enumerable: member in tool, configurable: true });
      }
      redirected.add(tool);
    }
  }

  /** A tool that another task has wrapped stays with that task. One that has since gained an approval must be recorded again. */
  #isRecorded(name: string, { execute, needsApproval }: Tool): boolean {
    const record = execute && recorded.get(execute);
    if (!record || needsApproval || (record.name !== name && this.#effectOf(name) === "ask")) return false;
    return record.owner === this || record.isWrapped;
  }

  /** Returns the effect that is declared for a name, or else for the patterns that match it. */
  #effectOf(name: string, effects = this.#effects): ToolEffect | undefined {
    const found = [...effects].filter(([key]) => (effects.has(name) ? key === name : matches(key, name)));
    if (new Set(found.map(([, effect]) => effect)).size > 1) {
      throw this.reject(`the patterns ${found.map(([key]) => `\`${key}\``).join(" and ")} give \`${name}\` different effects; name it in \`effects\``);
    }
    return found[0]?.[1];
  }

  /** Rejects what may be a misspelt name, which would leave its tool without the approval that was meant for it. */
  #checkNames(tools: ToolSet): void {
    const names = [...this.#wrappedNames, ...this.#recordedNames, ...Object.keys(tools)];
    // With a pattern, a misspelt name may also leave a write as a read.
    const hasPattern = [...this.#effects.keys()].some((key) => key.includes("*"));
    const [unknown] = [...this.#effects].find(([key, effect]) => (effect === "ask" || hasPattern) && !names.some((name) => matches(key, name))) ?? [];
    const unlisted = Object.entries(tools).filter(([name, tool]) => tool.execute && !this.#effects.has(name) && !this.#isRecorded(name, tool)).map(([name]) => name);
    if (unknown && unlisted.length > 0) {
      throw this.reject(`\`effects\` names \`${unknown}\`, which is not a tool of this agent; correct it, or if a subagent has it, also list: ${unlisted.join(", ")}`);
    }
  }

  #record(name: string, given: Tool, isWrapped: boolean, effect: ToolEffect = "write"): Tool {
    // The provider runs such a tool, or the AI SDK returns its call to the handler.
    if (!given.execute) {
      if (this.#effectOf(name) === "ask") throw this.reject(`anthill cannot ask for \`${name}\`, which has no \`execute\`; give it one, or remove it from \`effects\``);
      return given;
    }
    // The AI SDK replaces such a tool in each step.
    if ((given as { experimental_toolCaller?: { type: string } }).experimental_toolCaller?.type === "local") {
      throw this.reject(`anthill cannot record the calls of tool \`${name}\`, which calls other tools; give those to the model directly`);
    }
    this.#recordedNames.add(name);
    const earlier = recorded.get(given.execute);
    const members: Partial<Tool> = Object.fromEntries(MEMBERS.map((member) => [member, earlier && given[member] === earlier.tool[member] ? earlier.members[member] : given[member]]));
    const { execute, needsApproval, toModelOutput } = members;
    const notes = new Map<string, string>();

    const invoke = async (input: unknown, args: Args, options: CallOptions) => {
      if (options.abortSignal?.aborted) throw new NoEffectError("the call was aborted before it started");
      // The input may hold values that JSON does not preserve, so only the fields that an approver has edited are replaced.
      const fields = argsOf(input);
      const sent = JSON.parse(JSON.stringify(fields));
      if (!isDeepStrictEqual(args, sent)) {
        const checked = await asSchema(given.inputSchema).validate?.(fields === input ? args : args.input);
        if (checked?.success === false) throw new NoEffectError(`the approved arguments are invalid: ${checked.error.message}`);
        const edited = Object.fromEntries(Object.entries(args).map(([field, value]) => [field, isDeepStrictEqual(value, sent[field]) ? fields[field] : value]));
        input = fields === input ? edited : edited.input;
      }
      const abortSignal = options.abortSignal ? AbortSignal.any([this.task.signal, options.abortSignal]) : this.task.signal;
      const output = await execute!.call(given, input, { ...options, abortSignal } as never);
      if (!output?.[Symbol.asyncIterator]) return output;
      let last;
      for await (const part of output) last = part;
      return last;
    };

    const tool = this.bind({
      ...given,
      needsApproval: undefined,
      // The AI SDK reports what this throws, such as a denial, to the model as the tool's result.
      execute: (input: object, options = {} as CallOptions) => this.#inTurn(options, effect === "memory", async () => {
        const key = options.toolCallId;
        const isListed = this.#effectOf(name) === "ask" || (this.asks.size > 0 && this.asks.has(identityOf(name, key, input)));
        const asks = isListed || (typeof needsApproval === "function" ? await needsApproval(input, options as never) : needsApproval);
        notes.delete(key);
        const step = { key, args: argsOf(input), effect: asks ? "ask" : effect, onNote: (note: string) => notes.set(key, note) } as const;
        const take: Take = (fn) => this.task.take(stepNameOf(name), fn, step, execute!);
        const run: Invoke = (args) => invoke(input, args, options);
        const context = options.experimental_context ?? options.context;
        const hasAccess = Boolean(this.#writer) || (Object(context) === context && takesOptions(execute!));
        const call = { name, key, context, hasAccess, isWrite: step.effect !== "read" };
        return this.run.abortable(options.abortSignal, effect === "memory" ? this.#inMemory(step.args, take, run) : this.run.track(this.#step(call, take, run)));
      }),
      toModelOutput: async (call) => {
        const note = notes.get(call.toolCallId);
        // A draft's result does not have the shape that the tool's own function expects.
        const own = note && call.output?.draft === true ? undefined : await toModelOutput?.call(given, call);
        const output = own ?? (typeof call.output === "string" ? { type: "text", value: call.output } : { type: "json", value: call.output });
        return note ? { type: "json", value: { result: "value" in output ? output.value : null, note } } : output;
      },
    } as Tool);
    recorded.set(tool.execute!, { owner: this, name, tool, members, isWrapped });
    return tool;
  }

  /** Runs a `memory` tool after the earlier calls of its reply and before the later ones, so that a replay makes the changes in the same order. */
  #inTurn<T>({ messages = {} }: CallOptions, isInMemory: boolean, call: () => Promise<T>): Promise<T> {
    const { all, memory } = this.#turns.get(messages) ?? {};
    const result = (isInMemory ? all : memory)?.then(call) ?? call();
    const ended = Promise.allSettled([all, result]).then(() => {});
    this.#turns.set(messages, { all: ended, memory: isInMemory ? ended : memory });
    return result;
  }

  /** Passes the policy in a step, and then runs the tool outside it. The record has the tool's result instead if it had another effect when it ran. */
  async #inMemory(requested: Args, take: Take, invoke: Invoke): Promise<unknown> {
    const outcome = (await take((args) => ({ [ADMITTED]: args }))) as { [ADMITTED]?: Args } | null;
    return invoke(outcome?.[ADMITTED] ?? JSON.parse(JSON.stringify(requested)));
  }

  /** Runs a tool's step, and records what it changes in its context and writes to the UI stream, also if it throws. */
  async #step(call: Call, take: Take, invoke: Invoke): Promise<unknown> {
    const { name, context } = call;
    // An empty record tells a write's own outcome from one that a person has supplied.
    const isMarked = call.hasAccess && call.isWrite;
    let hasRun = false;
    const outcome = await take(async (args) => {
      hasRun = true;
      const [step, changesSince, parts] = [this.run.steps.at(-1)!, watch(context), [] as unknown[]];
      this.#written.set(step, parts);
      const value = await invoke(args).finally(() => {
        const changes = changesSince();
        this.#time = Math.max(this.#time + 1, 1000 * Date.now());
        if (isMarked || Object.keys(changes).length > 0 || parts.length > 0) step.changes = { [CONTEXT]: changes, at: this.#time, parts };
      });
      return step.changes || isEnvelope(value) ? { [CONTEXT]: {}, at: this.#time, ...step.changes, value } : value;
    }).catch(async (error) => {
      const changes = changesBefore.get(error);
      const text = error instanceof StepError ? error.message : "";
      if (isEnvelope(changes)) this.#apply(name, context, changes, hasRun);
      else if (isMarked && text.startsWith("the call had no effect")) await this.#confirmLoss(call);
      else if (!hasRun && call.hasAccess && text.startsWith(UNRECORDED_READ)) this.run.unrestored.push(`the changes that \`${name}\` has made`);
      throw error;
    });
    const isUnrecorded = typeof outcome === "string" && outcome.startsWith(UNRECORDED);
    if (!hasRun && (context || this.#writer) && isUnrecorded) this.run.unrestored.push(`the changes that \`${name}\` has made`);
    if (!hasRun && Object.hasOwn(Object(outcome), ADMITTED)) throw (this.run.closed ??= new PauseError(`\`${name}\` was recorded with the effect \`memory\`; restore that and resume the job`));
    if (isMarked && !isEnvelope(outcome) && !isUnrecorded) await this.#confirmLoss(call);
    if (!isEnvelope(outcome)) return outcome;
    this.#apply(name, context, outcome, hasRun);
    return outcome.value ?? null;
  }

  /** Waits for the approval to continue without a write's changes, if a person may have resolved it. A draft or an older record lacks them too. */
  async #confirmLoss({ name, key }: Call): Promise<void> {
    const tool = stepNameOf(name);
    const rows = await this.run.latest.ledger();
    const calls = rows.filter((row) => row.tool === tool && row.state !== "denied");
    if (calls.length > 0 && !calls.some((row) => row.settled_by || row.replays || row.state === "in_doubt")) return;
    const reason = `A person has resolved \`${tool}\`, so any changes that it makes to its context or UI stream are lost. Approve to continue without them, or deny to fail the task. Neither repeats the write.`;
    const why = `the task cannot continue without the changes of \`${tool}\` to its context`;
    const denials = rows.filter((row) => row.task_id === this.run.info.task.id && row.tool === CONFIRMATION && row.state === "denied").length;
    // Recorded denials are replayed, so only one more request reaches the current policy.
    for (let tries = 0; tries <= denials; tries++) {
      try {
        return await this.task.step(CONFIRMATION, () => null, { effect: "ask", args: { tool }, key, reason }).then(() => {});
      } catch (error) {
        if (!(error instanceof StepError)) throw error;
        if (!/^the (policy denies the call|call was denied)/.test(error.message)) throw this.reject(`${why}: ${messageOf(error)}`);
      }
    }
    throw (this.run.closed ??= new PauseError(`${why}; add a policy rule that asks for \`${CONFIRMATION}\`, and resume the job`));
  }

  /** Repeats a tool's recorded changes, unless it has just made them. */
  #apply(name: string, context: unknown, { [CONTEXT]: changes, at, parts = [] }: Envelope, hasRun: boolean): void {
    // Parallel tools are replayed in any order, and an earlier value of a field must not replace a later one.
    const times = this.#times.get(Object(context)) ?? new Map<string, number>();
    this.#times.set(Object(context), times);
    const newer = Object.entries(changes).filter(([field]) => (times.get(field) ?? 0) <= at);
    for (const [field] of newer) times.set(field, at);
    this.#time = Math.max(this.#time, at);
    if (hasRun) return;
    this.run.unrestored.push(...restore(context, Object.fromEntries(newer)).map((field) => `\`${field}\`, which \`${name}\` has set in its context,`));
    for (const part of parts) {
      if (part && this.#writer) this.#writer.write(part as never);
      else this.run.unrestored.push(`what \`${name}\` has sent to the UI stream`);
    }
  }
}

/** Some providers use one ID for several calls. */
export function identityOf(name: string, toolCallId: string, input: unknown): string {
  return JSON.stringify([name, toolCallId, input]);
}

/** Returns whether a key of `effects` covers a name. `*` stands for any text. */
function matches(key: string, name: string): boolean {
  return key.includes("*") ? new RegExp(`^${key.replace(/[^\w*]/g, "\\$&").replaceAll("*", ".*")}$`).test(name) : key === name;
}

function stepNameOf(toolName: string): string {
  return toolName.replace(/[^\w-]/g, "_").slice(0, 64);
}

/** Whether `execute` may have a second parameter. `length` omits a rest parameter and one with a default. */
function takesOptions(execute: { length: number }): boolean {
  return execute.length > 1 || /\.\.\.|=/.test(String(execute).split(/=>|\)\s*\{/)[0]!);
}

/** A step's arguments are an object, but a tool's input may also be a text or a list. */
function argsOf(input: unknown): Args {
  return typeof input === "object" && input !== null && !Array.isArray(input) ? (input as Args) : { input };
}

function isEnvelope(value: unknown): value is Envelope {
  return typeof value === "object" && value !== null && CONTEXT in value;
}
