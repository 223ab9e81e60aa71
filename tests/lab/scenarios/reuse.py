"""Scenarios in which a table's rows must not reuse a result."""

from images import prepare
from world import Scenario, World

COMMAND = "anthill run team/roles/viewer.md --rows rows.csv --header 1 --model mock/m"


def sampled_rows(world: World) -> None:
    prepare(world, {}, "anthill: {temperature: 1.0, fields: {story: string}}")
    world.write("rows.csv", "topic" + "\nants" * 100)
    world.provider.answer = lambda _: '{"story": "Once."}'
    for _ in range(2):
        world.shell(COMMAND)
        assert len(world.provider.requests) == 100


def provider_settings(world: World) -> None:
    prepare(world, {}, "anthill: {fields: {story: string}}")
    world.write("rows.csv", "topic\nants")
    world.provider.answer = lambda _: '{"story": "Once."}'
    for line, calls in [
        ("", 1),
        ('models.options."mock/m".body.top_k = 5', 2),
        ("", 2),
        ('models.options."mock/m".headers.x-mode = "slow"', 3),
    ]:
        with (world.folder / "anthill.toml").open("a") as config:
            config.write(line + "\n")
        world.shell(COMMAND)
        assert len(world.provider.requests) == calls


def sampling_provider(world: World) -> None:
    prepare(world, {}, "anthill: {fields: {story: string}}")
    world.write("rows.csv", "topic" + "\nants" * 100)
    world.provider.answer = lambda _: '{"story": "Once."}'
    with (world.folder / "anthill.toml").open("a") as config:
        config.write('models.options."mock/m".body.temperature = 1.0\n')
    world.shell(COMMAND)
    assert len(world.provider.requests) == 100


SCENARIOS: list[Scenario] = [sampled_rows, provider_settings, sampling_provider]
