// The recorded form of a step's error, from which a replay throws one of the same class.

import { inspect, isDeepStrictEqual } from "node:util";
import { failures, NoEffectError, PauseError, StepError } from "./errors.js";
import type { Result } from "./protocol.js";
import type { Run } from "./run.js";

/** Separates the text of a failure from its record. */
const SEPARATOR = "\nanthill/exception ";
const VALUE_LENGTH_MAX = 2000;
const CAUSES_MAX = 3;

type Fields = Record<PropertyKey, unknown>;

interface Recorded {
  /** Its class and that class's ancestors. */
  classes: string[];
  /** Of an object that is not JSON, such as a response, only the numbers are recorded, because its text may contain credentials. */
  properties: { key: string; isSymbol?: true; enumerable: boolean; value?: unknown; error?: Recorded; numbers?: Fields }[];
  /** By method: the class that defines it. */
  methods?: Record<string, string>;
}

/** By error of a step: the changes that were recorded with it. */
export const changesBefore = new WeakMap<object, unknown>();

/** Returns the text to append to a failure's message. */
export function recordError(thrown: unknown, changes: object | undefined): string {
  let error: Recorded | undefined;
  try {
    if (thrown && typeof thrown === "object" && thrown.constructor !== NoEffectError) error = recordOf(thrown as Fields, 0);
  } catch {
    // One of its getters has thrown, so it becomes a plain StepError.
  }
  return error || changes ? SEPARATOR + JSON.stringify({ error, changes }) : "";
}

/** Returns the error of a failed step, with the recorded class if there is one. `original` is what the step threw, unless this is a replay. */
export function restoreError(run: Run, result: Result, original?: unknown): StepError {
  const at = result.text.lastIndexOf(SEPARATOR);
  const plain = new StepError(at < 0 ? result : { ...result, text: result.text.slice(0, at) });
  if (at < 0) return plain;
  let recorded: { error?: Recorded; changes?: unknown };
  try {
    recorded = JSON.parse(result.text.slice(at + SEPARATOR.length));
  } catch {
    // The daemon cuts a long failure of a write short.
    if (original === undefined) throw (run.closed ??= new PauseError(`after a restart, a step's error was too large to be restored: ${plain.message.slice(0, 200)}`));
    recorded = JSON.parse(recordError(original, {}).slice(SEPARATOR.length));
  }
  const error = recorded.error ? errorOf(run, recorded.error, original as Fields | undefined) : plain;
  changesBefore.set(error, recorded.changes);
  if (!Object.hasOwn(error, "result")) Object.defineProperty(error, "result", { value: plain.result });
  Object.defineProperty(error, "message", { value: plain.message, writable: true, configurable: true });
  if (error.name === "Error") error.name = plain.name;
  failures.add(error);
  return error as StepError;
}

/** Stands in for a value that was not recorded. Reading anything but `known` fails or pauses the task, even if the handler catches the error. */
export function standIn(run: Run, reason: () => Error, known: object = {}): object {
  const fail = () => {
    throw (run.closed ??= reason());
  };
  // `await` and `console.log` only probe for the last two kinds.
  const isReadable = (key: string | symbol) => Object.hasOwn(known, key) || key === "then" || (typeof key === "symbol" && key !== Symbol.toPrimitive && key !== Symbol.iterator);
  return new Proxy(known as Fields, { get: (target, key) => (isReadable(key) ? target[key] : fail()), has: (target, key) => (isReadable(key) ? key in target : fail()), ownKeys: fail });
}

function recordOf(error: Fields, depth: number): Recorded {
  const prototypes = chainOf(Object.getPrototypeOf(error));
  const getters = prototypes.flatMap((each) => Object.entries(Object.getOwnPropertyDescriptors(each)).filter(([, { get }]) => get).map(([key]) => key));
  const members = [...prototypes].reverse().flatMap((each) => Object.entries(Object.getOwnPropertyDescriptors(each)).map(([key, { value }]) => ({ key, value, owner: each.constructor.name })));
  const isInherited = (key: string) => !(key in Error.prototype) && !getters.includes(key) && !Object.getOwnPropertyDescriptor(error, key)?.writable;
  const methods = Object.fromEntries(members.filter(({ key, value }) => typeof value === "function" && isInherited(key)).map(({ key, owner }) => [key, owner]));
  // A StepError's result belongs to an inner step, and the outermost message is the failure's text.
  const hasStepResult = error instanceof StepError && typeof error.result?.ok === "boolean";
  const skipped: PropertyKey[] = ["stack", inspect.custom, ...(depth === 0 ? ["message"] : []), ...(depth === 0 && hasStepResult ? ["result"] : [])];
  const keys = [...new Set(["name", ...Reflect.ownKeys(error), ...getters])].filter((key) => !skipped.includes(key) && (typeof key === "string" || Symbol.keyFor(key)));
  const properties = keys.filter((key) => key in error && !Object.hasOwn(methods, key)).map((key) => {
    const value = error[key];
    // The AI SDK tells its errors apart by registered symbols.
    const property = { ...(typeof key === "symbol" ? { key: Symbol.keyFor(key)!, isSymbol: true as const } : { key }), enumerable: Object.prototype.propertyIsEnumerable.call(error, key) };
    if (value === undefined || isJson(value, VALUE_LENGTH_MAX)) return { ...property, value };
    if (value instanceof Error && depth < CAUSES_MAX) return { ...property, error: recordOf(value as never, depth + 1) };
    const isList = typeof value !== "object" || Array.isArray(value) || ArrayBuffer.isView(value);
    return { ...property, numbers: isList ? {} : Object.fromEntries(Object.entries(Object.getOwnPropertyDescriptors(value)).filter(([, field]) => Number.isFinite(field.value)).map(([name, field]) => [name, field.value])) };
  });
  return { classes: namesOf(prototypes), properties, methods };
}

function errorOf(run: Run, { classes, properties, methods = {} }: Recorded, original?: Fields): Error {
  const error = new Error("");
  if (original instanceof Error) Object.setPrototypeOf(error, Object.getPrototypeOf(original)).stack = original.stack;
  else adoptClass(error, classes);
  const lost = (name: string) => new PauseError(`after a restart, \`${name}\` of a step's ${classes[0] ?? "error"} could not be restored; read it inside the step`);
  const pause = (name: string) => {
    throw (run.closed ??= lost(name));
  };
  const define = (key: PropertyKey, value: unknown, enumerable = false) => Object.defineProperty(error, key, { value, enumerable, writable: true, configurable: true });
  const defineGetter = (key: PropertyKey, get: () => unknown, enumerable = false) => Object.defineProperty(error, key, { get, set: (value) => define(key, value, enumerable), enumerable, configurable: true });
  for (const [name, owner] of Object.entries(methods)) {
    defineGetter(name, () => {
      // Only the original has the class's private fields.
      if (original) return (original[name] as () => unknown).bind(original);
      const prototype = chainOf(Object.getPrototypeOf(error)).find((each) => Object.hasOwn(each, name)) as Fields | undefined;
      if (prototype?.constructor.name !== owner) return pause(name);
      return (...args: unknown[]) => {
        try {
          return Reflect.apply(prototype[name] as () => unknown, error, args);
        } catch (thrown) {
          throw thrown instanceof TypeError && /private|Receiver must be/.test(thrown.message) ? pause(name) : thrown;
        }
      };
    });
  }
  for (const { key: text, isSymbol, enumerable, value: plain, error: cause, numbers } of properties) {
    const key = isSymbol ? Symbol.for(text) : text;
    if (original || !numbers || Object.keys(numbers).length > 0) {
      define(key, original ? original[key] : cause ? errorOf(run, cause) : numbers ? standIn(run, () => lost(text), numbers) : plain, enumerable);
    } else {
      // A stand-in would have another type than a text, a list or a function.
      defineGetter(key, () => pause(text), enumerable);
      // `console.log` would read `cause` and `errors`.
      define(inspect.custom, () => `${error.name}: ${Object.getOwnPropertyDescriptor(error, "message")?.value ?? ""}`);
    }
  }
  return error;
}

/** By replayed error: the names of its classes. */
const recordedClasses = new WeakMap<object, string[]>();

/** JavaScript cannot look a class up by its name, so the error gets its class when `instanceof` first compares it with that class. */
function adoptClass(error: Error, classes: string[]): void {
  const builtIn = classes.map((name) => (globalThis as Fields)[name] as ErrorConstructor | undefined).find((kind) => kind?.prototype instanceof Error) ?? Error;
  const [name = "Error"] = classes;
  Object.setPrototypeOf(error, (builtIn.name === name ? builtIn : { [name]: class extends builtIn {} }[name]!).prototype);
  if (builtIn.name === name) return;
  recordedClasses.set(error, classes);
  if (!Object.hasOwn(Error, Symbol.hasInstance)) Object.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, writable: true, configurable: true });
}

function hasInstance(this: ErrorConstructor, value: object): boolean {
  if (Function.prototype[Symbol.hasInstance].call(this, value)) return true;
  const classes = recordedClasses.get(value);
  const own = classes && namesOf(chainOf(this.prototype));
  if (!own || !isDeepStrictEqual(own, classes.slice(-own.length))) return false;
  Object.setPrototypeOf(value, own.length < classes.length ? { [classes[0]!]: class extends this {} }[classes[0]!]!.prototype : this.prototype);
  return true;
}

function chainOf(prototype: object | null): object[] {
  return prototype && prototype !== Object.prototype ? [prototype, ...chainOf(Object.getPrototypeOf(prototype))] : [];
}

function namesOf(prototypes: object[]): string[] {
  return prototypes.map(({ constructor }) => constructor.name);
}

/** Returns whether JSON holds a value exactly, in at most `lengthMax` characters. */
export function isJson(value: unknown, lengthMax: number): boolean {
  try {
    const text = JSON.stringify(value);
    return text.length <= lengthMax && isDeepStrictEqual(JSON.parse(text), value);
  } catch {
    return false;
  }
}
