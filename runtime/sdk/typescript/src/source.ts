// Locations in the application's own code, as opposed to its libraries.

import { isAbsolute, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { messageOf } from "./errors.js";

const SDK = fileURLToPath(new URL(".", import.meta.url));

/** Returns `FILE:LINE` if the path or URL is the application's. */
export function locationOf(source: string, line: number | string): string | undefined {
  const file = source.startsWith("file:///") ? fileURLToPath(source) : source;
  return isAbsolute(file) && !file.startsWith(SDK) && !file.includes("node_modules") ? `${relative("", file)}:${line}` : undefined;
}

/** Returns the application's innermost line in the stack of an error. */
export function thrownAt(error: unknown): string | undefined {
  const frames = error instanceof Error ? String(error.stack).matchAll(/^ +at (?:.*? \(|async )?(.+):(\d+):\d+\)?$/gm) : [];
  return [...frames].map(([, source, line]) => locationOf(source!, line!)).find(Boolean);
}

/** Returns a handler's error as the job reports it. */
export function describe(error: unknown): string {
  const name = error instanceof Error && !["Error", "PermanentError"].includes(error.name) ? `${error.name}: ` : "";
  const line = thrownAt((error as Error | undefined)?.cause) ?? thrownAt(error);
  // Encoding replaces half of a character, which the daemon rejects.
  return Buffer.from(`${name}${messageOf(error)}`.slice(0, 1500)).toString() + (line ? ` (at ${line})` : "");
}
