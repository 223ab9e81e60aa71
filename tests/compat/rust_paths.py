"""Lists the public Rust paths of the `anthill` crate, or checks that those of the releases remain.

Usage: rust_paths.py             prints the paths of the checkout in the current directory
       rust_paths.py LIST...     fails if a path in one of these lists is gone

It reads rustdoc's JSON, which follows re-exports and sees what macros define. rustdoc is given the libraries of `cargo build`,
because `cargo doc` would check every dependency again. A broken link in these crates' documentation fails too.
"""

import functools
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]


def cargo(*arguments: str) -> list[Json]:
    printed = subprocess.run(
        ["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE, text=True
    ).stdout
    return [json.loads(line) for line in printed.splitlines()]


class Workspace:
    def __init__(self) -> None:
        (metadata,) = cargo("metadata", "--format-version=1")
        self.members = metadata["workspace_members"]
        self.dependencies = {
            node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]
        }
        built = [
            message
            for message in cargo("build", "--message-format=json")
            if "target" in message
        ]
        libraries = [
            message
            for message in built
            if message["target"]["kind"][0] in ("lib", "rlib", "proc-macro")
        ]
        # Build scripts get their own copy of a crate, which has no overflow checks.
        libraries.sort(key=lambda message: message["profile"]["overflow_checks"])
        self.libraries = {message["package_id"]: message for message in libraries}
        # Each crate is built in a folder of its own.
        self.folders = {Path(message["filenames"][-1]).parent for message in libraries}
        self.crate = functools.cache(self.document)

    def document(self, name: str) -> Json | None:
        """Returns the documentation of one of the workspace's crates."""
        found = [
            own
            for own in self.members
            if self.libraries.get(own, {}).get("target", {}).get("name") == name
        ]
        if not found:
            return None
        library = self.libraries[found[0]]
        command = [
            "rustdoc",
            library["target"]["src_path"],
            f"--crate-name={name}",
            "--edition=2024",
            "--allow=warnings",
            "--deny=rustdoc::broken_intra_doc_links",
            *(f'--cfg=feature="{feature}"' for feature in library["features"]),
        ]
        for dependency in self.dependencies[found[0]]:
            if dependency["pkg"] in self.libraries:
                file = self.libraries[dependency["pkg"]]["filenames"][-1]
                command.append(f"--extern={dependency['name']}={file}")
        command += [f"-Ldependency={folder}" for folder in sorted(self.folders)]
        variables = dict.fromkeys(["ANTHILL_COMMIT", "CARGO_PKG_VERSION"], "0") | {
            "RUSTC_BOOTSTRAP": "1"
        }
        with tempfile.TemporaryDirectory() as out:
            command += [
                "-Zunstable-options",
                "--output-format=json",
                "--document-hidden-items",
                "-o",
                out,
            ]
            subprocess.run(command, check=True, env=os.environ | variables)
            crate: Json = json.loads(Path(out, f"{name}.json").read_text())
        own = (
            (number, entry)
            for number, entry in crate["paths"].items()
            if entry["crate_id"] == 0
        )
        crate["by_path"] = {
            (entry["kind"], *entry["path"]): number for number, entry in own
        }
        return crate

    def resolve(self, crate: Json, number: int) -> tuple[Json, Json] | None:
        """Returns an item with the crate that defines it, unless that is outside the workspace."""
        if item := crate["index"].get(str(number)):
            return crate, item
        entry = crate["paths"][str(number)]
        other = self.crate(entry["path"][0])
        return (
            (other, other["index"][other["by_path"][entry["kind"], *entry["path"]]])
            if other
            else None
        )

    def members_of(self, crate: Json, number: int, path: str) -> Iterator[str]:
        """Yields the paths below an item: those of a module's items, or of a type's fields, variants and methods."""
        if not (found := self.resolve(crate, number)):
            return
        crate, item = found
        ((kind, inner),) = item["inner"].items()
        if kind == "type_alias" and "resolved_path" in inner["type"]:
            yield from self.members_of(
                crate, inner["type"]["resolved_path"]["id"], path
            )
        if kind not in ("module", "struct", "enum", "variant", "trait"):
            return
        children = inner.get("items", []) + inner.get("variants", [])
        for shape in (
            inner["kind"].values() if isinstance(inner.get("kind"), dict) else []
        ):
            children += (
                shape["fields"]
                if isinstance(shape, dict)
                else [field for field in shape if field]
            )
        for implementation in (
            crate["index"][str(own)]["inner"]["impl"] for own in inner.get("impls", [])
        ):
            children += [] if implementation["trait"] else implementation["items"]
        for child in (crate["index"][str(own)] for own in children):
            export = child["inner"].get(
                "use", {"name": child["name"], "id": child["id"], "is_glob": False}
            )
            below = path if export["is_glob"] else f"{path}::{export['name']}"
            yield below
            yield from self.members_of(crate, export["id"], below)


def main(lists: list[str]) -> None:
    workspace = Workspace()
    crate = workspace.crate("anthill")
    assert crate, "the workspace has the crate `anthill`"
    paths = set(workspace.members_of(crate, crate["root"], "anthill"))
    if not lists:
        print(*sorted(paths), sep="\n")
    for name in lists:
        if lost := set(Path(name).read_text().split()) - paths:
            sys.exit(
                f"programs rely on what {name} lists; lost:\n" + "\n".join(sorted(lost))
            )


if __name__ == "__main__":
    main(sys.argv[1:])
