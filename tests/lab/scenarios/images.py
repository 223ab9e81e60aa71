"""Scenarios in which a model is shown images and scanned PDFs."""

import base64
import json
import re
import struct
import urllib.error
import urllib.request
import zlib

from provider import Round
from world import Scenario, World, guide_scripts, wait_for

MCP_SERVER = """import json, sys
for line in sys.stdin:
    request = json.loads(line)
    result = {
        "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "s", "version": "1"}},
        "tools/list": {"tools": [{"name": "shot", "inputSchema": {"type": "object"}, "annotations": {"readOnlyHint": True}}]},
        "tools/call": {"content": [{"type": "image", "mimeType": "image/png", "data": "DATA"}, {"type": "text", "text": "Cut at " + chr(0xD83D)}]},
    }.get(request["method"])
    reply = {"result": result} if result else {"error": {"code": -32601, "message": "unknown"}}
    if "id" in request:
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"]} | reply), flush=True)
"""


def png(width: int, height: int = 8) -> bytes:
    def chunk(body: bytes) -> bytes:
        return (
            struct.pack(">I", len(body) - 4)
            + body
            + struct.pack(">I", zlib.crc32(body))
        )

    head = b"IHDR" + struct.pack(">IIBBBBB", width, height, 8, 0, 0, 0, 0)
    pixels = b"IDAT" + zlib.compress(bytes((width + 1) * height))
    return b"\x89PNG\r\n\x1a\n" + chunk(head) + chunk(pixels) + chunk(b"IEND")


def scan(pages: int) -> bytes:
    """Returns a PDF whose pages have only an image."""
    return pdf(pages, b"600 0 0 800 0 0 cm BI /W 1 /H 1 /BPC 8 /CS /G ID x EI")


def pdf(pages: int, drawing: bytes) -> bytes:
    font = b"/Resources<</Font<</F<</Type/Font/Subtype/Type1/BaseFont/Courier>>>>>>"
    kids = b" ".join(b"%d 0 R" % (4 + page) for page in range(pages))
    objects = [
        b"<</Type/Catalog/Pages 2 0 R>>",
        b"<</Type/Pages/Count %d/Kids[%s]>>" % (pages, kids),
        b"<</Length %d>>stream\n%s\nendstream" % (len(drawing), drawing),
        *[b"<</Type/Page/Parent 2 0 R/MediaBox[0 0 600 800]/Contents 3 0 R%s>>" % font]
        * pages,
    ]
    body = b"%PDF-1.4\n"
    table = b"xref\n0 %d\n0000000000 65535 f \n" % (len(objects) + 1)
    for number, content in enumerate(objects, 1):
        table += b"%010d 00000 n \n" % len(body)
        body += b"%d 0 obj\n%s\nendobj\n" % (number, content)
    trailer = b"trailer<</Size %d/Root 1 0 R>>\nstartxref\n%d\n%%%%EOF\n"
    return body + table + trailer % (len(objects) + 1, len(body))


def widths(request: str) -> list[int]:
    """Returns the width of each PNG in a request."""
    found = re.findall(r"iVBORw0KGgo[\w+/]{21}", request)
    return [struct.unpack(">I", base64.b64decode(data)[16:20])[0] for data in found]


def prepare(world: World, files: dict[str, bytes], role: str = "") -> None:
    """Gives the model vision, and writes files and the front matter of the only role."""
    with (world.folder / "anthill.toml").open("a") as config:
        config.write('models.options."mock/m".vision = true\n')
    for path, content in files.items():
        (world.folder / path).parent.mkdir(parents=True, exist_ok=True)
        (world.folder / path).write_bytes(content)
    world.write("team/roles/viewer.md", f"---\ndescription: Looks.\n{role}\n---\nLook.")


def receipts(world: World) -> None:
    prepare(world, {"receipts/lunch.png": png(3136), "receipts/hotel.pdf": scan(2)})
    world.provider.answer = lambda _: '{"shop": "Inn", "total": 9}'
    world.provider.captures = True
    script = guide_scripts("images")[0].replace("anthropic/claude-sonnet-5-5", "mock/m")
    assert "--images" in world.shell(script.replace(" --images", ""))
    assert not any("base64" in request for request in world.provider.requests)
    for kind in ["openai", "responses", "anthropic"]:
        world.provider.requests.clear()
        world.shell(
            f"""sed -i -E 's/kind = "[a-z]+"/kind = "{kind}"/' anthill.toml; rm -r .anthill"""
        )
        assert "lunch.png,Inn,9,succeeded" in world.shell(script)
        sent = "".join(world.provider.requests)
        assert widths(sent) == [1568]
        assert sent.count(base64.b64encode(scan(2)).decode()) == 1
    world.shell(script)
    assert len(world.provider.requests) == 2
    (world.folder / "receipts/lunch.png").write_bytes(png(9))
    world.shell(script)
    assert widths("".join(world.provider.requests[2:])) == [9]


def refused_files(world: World) -> None:
    files = {
        "scans/good.png": png(5),
        "scans/cut.png": png(5)[:40],
        "scans/phone.heic": b"\0\0\0\x18ftypheic",
        "scans/book.pdf": scan(101),
        "scans/huge.png": png(5) + bytes(21 << 20),
        "scans/long.png": png(100, 4000),
        "secret.png": png(6),
    }
    prepare(world, files, "anthill: {fields: {total: number}}")
    names = (
        "good.png cut.png phone.heic book.pdf huge.png gone.png ../secret.png long.png"
    )
    world.write("scans/rows.csv", "\n".join(["file", *names.split()]))
    world.provider.answer = lambda _: '{"total": 9}'
    command = "anthill run team/roles/viewer.md --rows scans/rows.csv --header 1 --images --model "
    assert "vision = true" in world.shell(command + "mock/blind", None)
    world.shell(command + "mock/m", None)
    assert [widths(request) for request in world.provider.requests] == [[5]]
    rows = world.shell("anthill job rows job_").splitlines()[2:]
    causes = [
        "damaged",
        "supported format",
        "100 pages",
        "20 MiB",
        "no such file",
        "no such file",
        "into parts",
    ]
    for row, cause in zip(rows, causes, strict=True):
        assert cause in row, row


def cells(world: World) -> None:
    files = {"r/a.png": png(5), "r/b.png": png(6)}
    prepare(world, files, "anthill: {fields: {total: number}}")
    world.provider.answer = lambda _: '{"total": 9}'

    def run(*values: object) -> tuple[str, list[list[int]]]:
        world.provider.requests.clear()
        world.write(
            "r/rows.jsonl", "\n".join(json.dumps({"file": value}) for value in values)
        )
        shown = world.shell(
            "anthill run team/roles/viewer.md --rows r/rows.jsonl --images --model mock/m"
        )
        return shown, sorted(map(widths, world.provider.requests))

    values = [["a.png", "b.png"], "b.png; a.png", str(world.folder / "r/a.png")]
    assert run(*values)[1] == [[5], [5, 6], [6, 5]]
    (world.folder / "r/c.png").write_bytes(png(7))
    assert run(*values, "c.png")[1] == [[7]]
    (world.folder / "r/b.png").write_bytes(png(8))
    assert run(*values, "c.png")[1] == [[5, 8], [8, 5]]
    for value in ["IMG_1", "Please see invoice.pdf"]:
        shown, sent = run(value)
        assert "did not see an image" in shown and sent == [[]]


def inputs(world: World) -> None:
    line = "data:image/png;base64," + base64.b64encode(png(9)).decode()
    files = {"in/a.png": png(5), "in/icon.txt": f"The icon:\n{line}\n".encode()}
    prepare(world, files, "tools: Read")
    world.run("--input in/a.png --images")
    assert widths(world.provider.requests[-1]) == [5]
    world.provider.scripts = {"GOAL": [Round([("read_file", {"path": "icon.txt"})])]}
    assert "opened none" in world.run("--input in --images")
    assert line in json.loads(world.provider.requests[-1])["messages"][-1]["content"]
    world.write(
        "job.toml",
        'name = "j"\ngoal = "x"\nbundle = "team"\nmodel = "mock/m"\ninputs = [{path = "in"}]',
    )
    world.shell("printf '/attach in/a.png\\nGOAL\\n' | anthill chat job.toml --images")
    assert "The icon:" in world.provider.requests[-1]
    assert 5 in widths(world.provider.requests[-1])


def documents(world: World) -> None:
    role = "anthill: {input: item, output: json, checks: [quotes]}"
    prepare(world, {"in/a.png": png(5), "in/b.pdf": scan(1)}, role)
    world.provider.answer = lambda _: '{"quote": "Total: 12 euros"}'
    assert "--images" in world.run("--input in", None)
    assert "is unverified" in world.run("--input in --images")
    sent = "".join(world.provider.requests)
    assert widths(sent) == [5] and "application/pdf" in sent


def read_file(world: World) -> None:
    prepare(
        world, {"project/a.png": png(5), "project/b.png": png(6)}, "tools: Read, notify"
    )
    world.rule("notify", "ask")
    world.provider.captures = True
    reads = Round([("read_file", {"path": name}) for name in ["a.png", "b.png"]])
    world.provider.scripts = {"GOAL": [reads]}
    assert "did not see an image" in world.run("--input project")
    world.run("--input project --workspace --images")
    assert widths(world.provider.requests[-1]) == [5, 6]
    world.provider.scripts["GOAL"].append(Round([("notify", {"text": "seen"})]))
    world.run("--input project --images", None)
    world.shell(
        "rm project/a.png; anthill gc; anthill backup saved; rm -r .anthill; anthill restore saved"
    )
    [call] = world.json("approval list")["approvals"]
    world.shell(f"anthill approval approve {call['approval']['approval_id']}")
    world.shell("anthill job resume job_", None)
    assert widths(world.provider.requests[-1]) == [5, 6]
    assert "seen" in world.provider.requests[-1]
    assert "iVBOR" not in world.shell("anthill job transcript team task_ --json")


def tool_images(world: World) -> None:
    data = base64.b64encode(png(7)).decode()
    prepare(world, {}, "tools: [mcp__camera, plot]")
    world.write("team/programs/server.py", MCP_SERVER.replace("DATA", data))
    server = {"command": "python3", "args": ["programs/server.py"]}
    world.write("team/.mcp.json", json.dumps({"mcpServers": {"camera": server}}))
    url = "data:image/png;base64," + base64.b64encode(png(9)).decode()
    world.write(
        "team/tools/plot.py",
        f'# anthill: effect = "read"\ndef plot() -> str:\n    """Plots."""\n    return "{url}"',
    )
    world.shell("anthill bundle lock team")
    world.write(
        "policy.toml",
        'default = "allow"\n[[rules]]\nname = "all"\ntools = ["mcp__camera", "plot"]\ndecision = "allow"',
    )
    world.provider.scripts = {"GOAL": [Round([("shot", {})])]}
    assert "--images" in world.run("")
    assert widths(world.provider.requests[-1]) == []
    world.provider.scripts = {"GOAL": [Round([("shot", {}), ("plot", {})])]}
    world.run("--images")
    assert widths(world.provider.requests[-1]) == [7, 9]
    assert "attached below" in world.provider.requests[-1]
    assert "Cut at \ufffd" in str(json.loads(world.provider.requests[-1]))


def bold_letters(world: World) -> None:
    letters = [
        b"BT /F 10 Tf %.1f 700 Td (%c) Tj ET" % (50 + 6 * position + shift, letter)
        for position, letter in enumerate(b"Toll 1100 euros")
        for shift in [0, 0.3, 0.3]
    ]
    prepare(world, {"in/a.pdf": pdf(1, b" ".join(letters))}, "anthill: {input: item}")
    world.run("--input in")
    assert "Toll 1100 euros" in world.provider.requests[0]


def terminal_chat(world: World) -> None:
    prepare(world, {"my photo.png": png(5)}, "tools: []")
    command = "printf '/attach my photo.png\\nFirst?\\nSecond?\\n' | anthill chat team --model mock/m"
    assert "--images" in world.shell(command, None)
    world.shell(command + " --images --user ada")
    assert [widths(request) for request in world.provider.requests] == [[5], [5]]
    messages = json.loads(world.provider.requests[-1])["messages"]
    assert "First?" in str(messages[1]) and widths(str(messages[1])) == [5]
    assert world.shell("find .anthill -name my_photo.png")
    world.shell("anthill erase user ada --yes")
    assert not world.shell(
        "find .anthill -name my_photo.png; grep -rl iVBOR .anthill || true"
    )


def browser_chat(world: World) -> None:
    def post(path: str, key: str, body: object) -> str:
        headers = {
            "authorization": f"Bearer {key}",
            "content-type": "application/json",
            "origin": "https://shop.test",
        }
        request = urllib.request.Request(
            world.url + path, json.dumps(body).encode(), headers
        )
        try:
            return str(urllib.request.urlopen(request).read().decode())
        except urllib.error.HTTPError as error:
            return error.read().decode()

    prepare(world, {}, "tools: []")
    with (world.folder / "anthill.toml").open("a") as config:
        config.write('serve.bundles.team = "team"\n')
    world.serve()
    key = world.shell("anthill key create shop --role developer 2>/dev/null").strip()
    for value, content, expected in [
        ("false", png(5), "only text"),
        ("true", b"\0", "cannot take"),
        ("true", png(5), "Done."),
    ]:
        job = {
            "name": "chat",
            "bundle": "team",
            "model": "mock/m",
            "labels": {"anthill-images": value},
        }
        terms = {"origin": "https://shop.test", "settings": {"user": "ada", "job": job}}
        token = json.loads(post("/v1/chat-tokens", key, terms))["token"]
        url = "data:image/png;base64," + base64.b64encode(content).decode()
        message = {
            "role": "user",
            "parts": [{"type": "file", "mediaType": "image/png", "url": url}],
        }
        reply = post("/v1/chat", token, {"id": "one", "messages": [message]})
        assert expected in reply, reply
    assert widths(wait_for(lambda: world.provider.requests, "the call")[0]) == [5]


SCENARIOS: list[Scenario] = [
    receipts,
    refused_files,
    cells,
    inputs,
    documents,
    read_file,
    tool_images,
    bold_letters,
    terminal_chat,
    browser_chat,
]
