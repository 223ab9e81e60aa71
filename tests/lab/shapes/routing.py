"""Routes Banking77's test requests to cards made of its intents, beside a plain nearest-neighbour search.

CLINC150's out-of-scope test requests are the unrelated ones. `--embeddings` is a server with OpenAI's `/v1/embeddings`.
"""

import argparse
import csv
import json
import math
import subprocess
import tempfile
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any


def post(url: str, body: object, key: str = "") -> Any:
    headers = {"content-type": "application/json", "authorization": f"Bearer {key}"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers)
    try:
        return json.load(urllib.request.urlopen(request))
    except urllib.error.HTTPError as error:
        return json.load(error)


def nearest_neighbours(server: str, cards: list[str], needs: list[str]) -> list[int]:
    def embed(text: str) -> list[float]:
        reply = post(f"{server}/embeddings", {"model": "m", "input": [text]})
        return list(reply["data"][0]["embedding"])

    def nearest(wanted: list[float]) -> int:
        cosines = [
            sum(a * b for a, b in zip(wanted, card)) / math.hypot(*card)
            for card in vectors
        ]
        return cosines.index(max(cosines))

    vectors = [embed(card) for card in cards]
    return [nearest(embed(text)) for text in needs]


def route(
    program: Path, config: str, intents: list[str], needs: list[str]
) -> list[str | None]:
    """Returns the role that a daemon chooses for each text, or `None` if it refuses."""

    def choose(text: str) -> str | None:
        plan = {"nodes": [{"id": "work", "kind": "agent", "needs": {"about": text}}]}
        job = {
            "name": "route",
            "goal": "Help.",
            "bundle": "bank",
            "model": "local/m",
            "shape": "plan",
            "plan": plan,
        }
        reply = post(f"http://{address}/v1/forecasts", job, key)
        if "no role meets" in str(reply):
            return None
        assert "choices" in reply, reply
        return str(reply["choices"][0]["taken"])

    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "bank").mkdir()
        for intent in intents:
            role = (
                f"---\ndescription: {intent.replace('_', ' ')}\ntools: []\n---\nHelp.\n"
            )
            Path(folder, f"bank/{intent}.md").write_text(role)
        Path(folder, "anthill.toml").write_text(config)
        command = [str(program.resolve()), "--config", "anthill.toml"]
        daemon = subprocess.Popen(
            [*command, "serve", "--json"], cwd=folder, stdout=subprocess.PIPE
        )
        try:
            assert daemon.stdout
            ready = next(line for line in daemon.stdout if b'"ready"' in line)
            address = json.loads(ready)["ready"]["http"]
            create = [*command, "key", "create", "lab", "--role", "developer"]
            key = subprocess.check_output(create, cwd=folder, text=True).strip()
            return [choose(text) for text in needs]
        finally:
            daemon.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("banking77", type=Path, help="its test.csv")
    parser.add_argument("clinc150", type=Path, help="its data_full.json")
    parser.add_argument("--embeddings", required=True, metavar="URL")
    options = parser.parse_args()
    rows = list(csv.reader(options.banking77.open()))[1:]
    requests = [text for text, _ in rows]
    expected = [intent.lower().strip("?") for _, intent in rows]
    intents = sorted(set(expected))
    unrelated = [
        text for text, _ in json.loads(options.clinc150.read_text())["oos_test"]
    ]
    cards = [intent.replace("_", " ") for intent in intents]
    nearest = nearest_neighbours(options.embeddings, cards, requests)
    right = sum(intents[index] == intent for index, intent in zip(nearest, expected))
    print(f"nearest neighbour: {right} of {len(rows)} right")
    config = f"""serve = {{ listen = "127.0.0.1:0", bundles.bank = "bank", requests_per_second_max = 10000 }}
telemetry.metrics_addr = "127.0.0.1:0"
models.providers.local = {{ kind = "openai", base_url = "{options.embeddings}" }}
"""
    embeddings = 'knowledge.embeddings = { provider = "local", model = "m" }'
    for name, setting in [("meaning", embeddings), ("words", "")]:
        chosen = route(options.program, config + setting, intents, requests + unrelated)
        right = sum(role == intent for role, intent in zip(chosen, expected))
        refused = chosen[: len(rows)].count(None), chosen[len(rows) :].count(None)
        print(
            f"{name}: {right} right, {refused[0]} refused; {refused[1]} of {len(unrelated)} unrelated refused",
            flush=True,
        )


if __name__ == "__main__":
    main()
