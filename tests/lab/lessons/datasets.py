"""Public data sets as tasks, each with the lesson that solves it."""

import csv
import json
import random
import re
from dataclasses import dataclass
from pathlib import Path

LESSON_BYTES_MAX = 580


@dataclass(frozen=True)
class Case:
    """A task and its right answer."""

    task: str
    answer: str


@dataclass(frozen=True)
class DataSet:
    """Tasks to tune on, tasks to test on, and the rule of each answer if there is one."""

    train: list[Case]
    test: list[Case]
    rules: dict[str, str]
    quotes_tasks: bool = False

    def lesson(self, case: Case) -> str:
        """Returns the lesson that teaches an answer. A changed answer ends in `_v2`."""
        if not self.rules:
            return f'Route "{case.task}" to {case.answer}.'
        original = case.answer.removesuffix("_v2")
        rule = ("" if original == case.answer else "Revised: ") + self.rules[original]
        return f'For "{case.task}": {rule}' if self.quotes_tasks else rule

    def known(self, rng: random.Random) -> list[Case]:
        """Returns every rule, or three training examples of each answer."""
        if self.rules:
            return [Case("", answer) for answer in self.rules]
        groups: dict[str, list[Case]] = {}
        for case in self.train:
            groups.setdefault(case.answer, []).append(case)
        return [case for group in groups.values() for case in rng.sample(group, 3)]


def one_line(text: str) -> str:
    """Collapses white space."""
    return " ".join(text.split())


def banking77(folder: Path) -> DataSet:
    """Reads Banking77: customers' requests and their intents."""

    def read(name: str) -> list[Case]:
        with (folder / name).open(newline="", encoding="utf-8") as file:
            rows = list(csv.reader(file))[1:]
        return [Case(one_line(text), intent) for text, intent in rows]

    return DataSet(read("train.csv"), read("test.csv"), {})


def or_sharc(folder: Path) -> DataSet:
    """Reads OR-ShARC: people's questions, and the government rules that decide them."""
    rules: dict[str, str] = {}
    for key, snippet in json.loads((folder / "id2snippet.json").read_bytes()).items():
        text = one_line(re.sub("[#*]", "", snippet))
        if len(text.encode()) <= LESSON_BYTES_MAX and text not in rules.values():
            rules[key] = text

    def read(split: str) -> list[Case]:
        lines = (
            (folder / f"open_retrieval_sharc_{split}.json").read_bytes().splitlines()
        )
        cases = (
            Case(
                one_line(f"{row['question']} {row['scenario']}"), row["gold_snippet_id"]
            )
            for row in map(json.loads, lines)
        )
        return [case for case in dict.fromkeys(cases) if case.answer in rules]

    return DataSet(read("dev"), read("test"), rules)


def text2sql(path: Path) -> DataSet:
    """Reads a file of text2sql-data: questions, and the templates of their queries."""
    rules: dict[str, str] = {}
    cases = []
    for number, query in enumerate(json.loads(path.read_bytes())):
        sql = re.sub(r"(\w)\w*alias(\d+)", r"\1\2", query["sql"][0])
        rules[str(number)] = f"Query {number}: {sql}"[:400]
        for sentence in query["sentences"]:
            words = sentence["text"].split()
            question = " ".join(sentence["variables"].get(word, word) for word in words)
            cases.append(Case(question, str(number)))
    distinct = list(dict.fromkeys(cases))
    return DataSet(distinct, distinct, rules, quotes_tasks=True)


def load(folder: Path) -> DataSet:
    """Reads a file of text2sql-data, or whichever of the other two a folder holds."""
    if folder.is_file():
        return text2sql(folder)
    return (banking77 if (folder / "train.csv").exists() else or_sharc)(folder)
