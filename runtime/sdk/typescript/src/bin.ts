#!/usr/bin/env node

import { parseArgs } from "node:util";
import { messageOf } from "./errors.js";
import { rehearse } from "./testing.js";

const USAGE = `Runs one job, kills its worker, and checks that a replay in a new process ends the same.

usage: anthill-sdk rehearse SCRIPT --goal GOAL [OPTION...]
       anthill-sdk rehearse --goal GOAL [OPTION...] -- PROGRAM ARGUMENT...

  --role ROLE     the role, if the worker has several
  --model MODEL   the job's model; by default each agent keeps its own
  --at STEP       kill after this step, by number or name; repeatable
  --approve       approve the first run's calls
  --ignore NAME   a variable that may be lost; repeatable
  --config FILE   TOML for the daemon; by default ANTHILL_CONFIG`;

const [text, texts, flag] = [{ type: "string" }, { type: "string", multiple: true }, { type: "boolean" }] as const;

try {
  const { values, positionals } = parseArgs({ allowPositionals: true, options: { goal: text, role: text, model: text, at: texts, approve: flag, ignore: texts, config: text, help: flag } });
  const { goal, at, config, help, ...options } = values;
  const [name, ...command] = positionals;
  if (help || name !== "rehearse" || !command[0] || goal === undefined) {
    console[help ? "log" : "error"](USAGE);
    process.exit(help ? 0 : 2);
  }
  if (config) process.env.ANTHILL_CONFIG = config;
  const { steps, kills } = await rehearse(command.length > 1 ? command : command[0], goal, {
    ...options,
    at: at?.map((step) => (/^\d+$/.test(step) ? Number(step) : step)),
  });
  console.log(`The job ends the same if its worker dies after its last step${kills.map((kill) => `, and after step ${kill} (\`${steps[kill - 1]}\`)`).join("")}.`);
} catch (error) {
  console.error(`anthill: ${messageOf(error)}`);
  process.exitCode = 1;
}
