"""Measures `routing.show_failed`: does a model that takes a task over do better when it is shown the refused work?

    python3 handover.py ANTHILL --url http://127.0.0.1:8080/v1 --small NAME --large NAME --seed 1 --tasks 192

The same generated tasks go up the ladder from the small model to the large one twice, with `show_failed` off and on.
A program checks each answer, and says why it refuses one without giving the right one away. Learning is off, so every
task begins with the small model. The tasks that climbed are compared in pairs, by what `anthill job show` says of them.

Any server with OpenAI's chat completions will do; `--large-url` names a second one, and OPENAI_API_KEY a key. A relay
stands before it. It asks for temperature 0 and answers a repeated request from memory, so that both arms hand over the
same refused work. Its record also proves that the large model is shown that work in one arm and not in the other.

The tasks are made for models of about 0.4 and 2 billion parameters. Stronger ones need harder tasks: see `make_task`.
"""

import argparse
import http.server
import json
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import threading
import urllib.request

NAMES = "Anna Ben Clara David Emma Frank Grace Henry Irene Jack Laura Mark".split()
MONTHS = "January February March April May June July August September October November December".split()
KINDS = ("field", "product", "date")

# The first turn is the task alone, which keeps prompts short. The turns of a handover are anthill's own.
# The role names the ladder, because a job's `routing.models` is refused where learning is off.
ROLE = """---
description: Answers one short question.
anthill:
  input: item
  user: "{{ body }}"
  models: MODELS
  output: text
  checks: [{program: [python3, programs/check.py]}]
---
Give only the answer, without explanation.
"""

CLOSER = """---
description: Ends the plan, without a model.
anthill: {input: outputs, output: text, run: {program: [wc, -l], speaks: text}}
---
"""

# The last thing of the wanted form counts as the answer, so words around it do no harm. A copy of the list of
# ages is no answer, whichever name stands last in it.
CHECK = r"""import json, re, sys
given = json.load(sys.stdin)
task = json.load(open("programs/tasks.json"))[given["input"]["items"][0]["text"]]
work = re.sub(r"(\w+ \d+, ){4}\w+ \d+|,", "", given["work"])
found = re.findall(task["pattern"], work)
if found[-1:] != [task["answer"]]:
    print(f"{found[-1]} is not {task['wanted']}" if found else f"it holds no {task['form']}")
    sys.exit(1)
"""


def make_task(dice, kind):
    """A question, its answer, the pattern of an answer, and the words for refusals."""
    if kind == "field":
        ages = dict(zip(dice.sample(NAMES, 5), dice.sample(range(20, 80), 5)))
        text = "Ages: " + ", ".join(f"{name} {age}" for name, age in ages.items()) + ". Who is the youngest?"
        return text, min(ages, key=ages.get), "|".join(NAMES), "name from the list", "the youngest"
    if kind == "product":
        left, right = dice.randint(13, 99), dice.randint(12, 49)
        return f"What is {left} times {right}?", str(left * right), r"\d+", "number", "the product"
    day, month, year = dice.randint(1, 28), dice.randint(1, 12), dice.randint(1990, 2029)
    text = f"Write {MONTHS[month - 1]} {day}, {year} as DD.MM.YYYY."
    return text, f"{day:02}.{month:02}.{year}", r"\d\d\.\d\d\.\d{4}", "date in the form DD.MM.YYYY", "that date"


def make_tasks(seed, count):
    """Different tasks by their questions, of three kinds in turn."""
    dice, tasks = random.Random(seed), {}
    while len(tasks) < count:
        kind = KINDS[len(tasks) % 3]
        text, *rest = make_task(dice, kind)
        tasks.setdefault(text, dict(zip(("answer", "pattern", "form", "wanted"), rest), kind=kind))
    return tasks


class Relay(http.server.BaseHTTPRequestHandler):
    """Hands requests on to the server of the tier that their path begins with, and keeps a record of them."""

    urls, answers, record = {}, {}, []

    def do_POST(self):
        tier = self.path.split("/")[1]
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        body = json.dumps({**asked, "temperature": 0}).encode()
        if (tier, body) not in self.answers:
            key = os.environ.get("OPENAI_API_KEY", "none")
            headers = {"Content-Type": "application/json", "Authorization": f"Bearer {key}"}
            request = urllib.request.Request(self.urls[tier].rstrip("/") + "/chat/completions", body, headers)
            try:
                with urllib.request.urlopen(request, timeout=600) as answer:
                    self.answers[tier, body] = answer.headers["Content-Type"], answer.read()
            except OSError as error:
                print(f"{self.urls[tier]}: {error}", file=sys.stderr)
                return self.send_error(400)
        kind, answer = self.answers[tier, body]
        self.record.append({"tier": tier, "request": asked, "answer": answer.decode()})
        self.send_response(200)
        self.send_header("Content-Type", kind)
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


def has_verdict(task):
    """Whether the task ended by the quality of its work, and not by trouble such as a server that fails."""
    return task["status"] == "succeeded" or [tier["outcome"] for tier in task["tiers"]] == ["refused", "refused"]


def run_arm(options, folder, port, tasks, show_failed):
    """Carries out one job. Returns what the large model did for each task that climbed: accepted, tokens in and out."""
    models = [f"small/{options.small}", f"large/{options.large}"]
    provider = '[models.providers.{0}]\nkind = "openai"\nbase_url = "http://127.0.0.1:{1}/{0}"\n'
    files = {
        "anthill.toml": provider.format("small", port) + provider.format("large", port),
        "bundle/bundle.toml": 'name = "handover"\ndescription = "Answers short questions."\n',
        "bundle/roles/solver.md": ROLE.replace("MODELS", json.dumps(models)),
        "bundle/roles/closer.md": CLOSER,
        "bundle/programs/check.py": CHECK,
        "bundle/programs/tasks.json": json.dumps(tasks),
        "bundle/plans/default.toml": '[[nodes]]\nid = "solve"\nkind = "map"\nrole = "solver"\nreview = true\n'
        f"optional = true\nitems = {json.dumps(list(tasks))}\n"
        '[[nodes]]\nid = "end"\nkind = "reduce"\nrole = "closer"\ndeps = ["solve"]\n',
        "job.toml": f'name = "handover"\ngoal = "Answer the question."\nbundle = "bundle"\nmodel = "{models[0]}"\n'
        f"[knowledge]\nuse = false\n[review]\nrounds = {options.rounds}\n"
        f"[work]\nworkers_max = 1\nanswer_tokens_max = 64\n"
        f"[routing]\nshow_failed = {json.dumps(show_failed)}\n",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)

    def anthill(*words):
        command = [os.path.abspath(options.anthill), "--config", "anthill.toml", "--data-dir", "data", *words]
        return subprocess.run(command, cwd=folder, capture_output=True, text=True)

    Relay.record.clear()
    ran, shown = anthill("run", "job.toml", "--quiet"), anthill("job", "show", "job_", "--json")
    (folder / "requests.json").write_text(json.dumps(Relay.record, indent=1))
    (folder / "job.json").write_text(shown.stdout)
    solved = [task for task in json.loads(shown.stdout or "{}").get("tasks", []) if task["node"] == "solve"]
    if len(solved) != len(tasks) or not all(map(has_verdict, solved)):
        sys.exit(f"Not every task came to a verdict:\n{ran.stdout}{ran.stderr}")
    # A first request has two turns; refused work and its reasons make it four.
    turns = [len(entry["request"]["messages"]) for entry in Relay.record if entry["tier"] == "large"]
    climbed = {task["label"]: task["tiers"][1] for task in solved if len(task["tiers"]) == 2}
    if turns.count(2) != (0 if show_failed else len(climbed)):
        sys.exit(f"The large model was not asked as `show_failed = {json.dumps(show_failed)}` says.")
    return {
        text: (tier["outcome"] == "accepted", tier["spent"]["tokens_in"], tier["spent"]["tokens_out"])
        for text, tier in climbed.items()
    }


def figures(results):
    """The percentage accepted, and the tokens in and out for each accepted result; refused work is paid for too."""
    accepted, tokens_in, tokens_out = map(sum, zip(*results))
    return 100 * accepted / len(results), tokens_in / max(accepted, 1), tokens_out / max(accepted, 1)


def compare(title, pairs):
    """Prints both arms and their difference, with a 95 % interval from drawing the pairs anew 10,000 times."""
    dice = random.Random(0)
    drawn = [[figures(arm) for arm in zip(*dice.choices(pairs, k=len(pairs)))] for _ in range(10_000)]
    off, on = (figures(arm) for arm in zip(*pairs))
    only_off, only_on = sum(a[0] > b[0] for a, b in pairs), sum(a[0] < b[0] for a, b in pairs)
    print(f"\n{title}: {len(pairs)} climbed; accepted only when off: {only_off}, only when on: {only_on}")
    print(f"  {'the large model':24}{'off':>8}{'on':>8}{'on - off':>10}   95 % interval")
    for at, name in enumerate(("accepted, %", "tokens in per accepted", "tokens out per accepted")):
        spread = sorted(b[at] - a[at] for a, b in drawn)
        if at == 0 or (off[0] and on[0]):
            interval = f"{spread[250]:+.1f} to {spread[-251]:+.1f}"
            print(f"  {name:24}{off[at]:8.1f}{on[at]:8.1f}{on[at] - off[at]:+10.1f}   {interval}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("anthill", help="the path of the program")
    parser.add_argument("--url", required=True, help="the server, up to and with /v1")
    parser.add_argument("--large-url", help="the server of the large model, if it is another one")
    parser.add_argument("--small", required=True, help="the name of the model that begins")
    parser.add_argument("--large", required=True, help="the name of the model that takes over")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tasks", type=int, default=192)
    parser.add_argument("--rounds", type=int, default=0, help="how often each model may mend its own refused work")
    parser.add_argument("--keep", help="a new folder in which the jobs and all requests stay")
    options = parser.parse_args()
    Relay.urls.update(small=options.url, large=options.large_url or options.url)
    relay = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Relay)
    threading.Thread(target=relay.serve_forever, daemon=True).start()
    tasks = make_tasks(options.seed, options.tasks)
    with tempfile.TemporaryDirectory() as passing:
        folder = pathlib.Path(options.keep or passing)
        off, on = (run_arm(options, folder / name, relay.server_port, tasks, name == "on") for name in ("off", "on"))
    if not off or off.keys() != on.keys():
        sys.exit("No task climbed, or not the same ones in both arms.")
    print(f"{options.small} -> {options.large}, seed {options.seed}, {len(tasks)} tasks, {options.rounds} rounds")
    for kind in ("all", *KINDS):
        if pairs := [(off[text], on[text]) for text in tasks if text in off and kind in ("all", tasks[text]["kind"])]:
            compare(kind, pairs)


if __name__ == "__main__":
    main()
