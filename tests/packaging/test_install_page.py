"""The commands, options and configuration in docs/operate/install.md are valid."""

import shlex
import subprocess
from pathlib import Path

import click
import pytest

from dfs.cli.main import cli
from dfs.config import Chunkserver, Client, Master, load
from tests.packaging.page import LARGE_MACHINES, SHARDS, blocks

UNITS = Path(__file__).parents[2] / "packaging" / "systemd"
RUNNING = [unit for unit in sorted(UNITS.glob("*.service")) if "ExecStart=" in unit.read_text()]
EVERY_UNIT = pytest.mark.parametrize("unit", RUNNING, ids=lambda path: path.name)
FILES = {"master.toml": Master, "chunkserver.toml": Chunkserver, "client.toml": Client}


def typed(program: str) -> list[list[str]]:
    """The arguments of each call of a program."""
    found = []
    for block in blocks():
        words = shlex.split(f"; {block.text}".replace("\n", " ; "))
        for place, word in enumerate(words):
            if word == program and words[place - 1] in (";", "&&", "until", "do"):
                rest = words[place + 1 :]
                ends = (i for i, w in enumerate(rest) if w in ("&&", ";") or w.endswith(";"))
                last = next(ends, len(rest) - 1)
                found.append([w.rstrip(";") for w in rest[: last + 1] if w not in ("&&", ";")])
    return found


def test_the_blocks_are_shell() -> None:
    assert len(blocks()) > 10
    for block in blocks():
        subprocess.run(["bash", "-n"], input=block.text, text=True, check=True)


def test_commands_and_options_exist() -> None:
    calls = typed("dfs")
    assert ["status", "--check"] in calls
    for words in calls:
        command: click.Command | None = cli
        context = click.Context(cli, info_name="dfs")
        while isinstance(command, click.Group):
            command = command.get_command(context, words.pop(0))
            assert command is not None
        assert command is not None
        command.make_context("dfs", words, parent=context)  # refuses unknown options


def test_the_configuration_is_valid(tmp_path: Path) -> None:
    text = next(block.text for block in blocks() if "master.toml" in block.text)
    text = text.partition("\n")[2].replace("/etc/dfs", str(tmp_path))
    subprocess.run(["bash", "-e"], input=f"id=2\n{text}", text=True, check=True)
    for name, kind in FILES.items():
        load(kind, str(tmp_path / name))


def test_the_units_exist() -> None:
    started = [word for words in typed("systemctl") for word in words if word.startswith("dfs-")]
    assert started
    for name in started:
        assert (UNITS / f"{name}.service").exists()


@EVERY_UNIT
def test_a_service_survives_sighup_from_its_first_moment(unit: Path) -> None:
    """Until Python has a handler for the signal, which then finds it pending."""
    start = next(line for line in unit.read_text().splitlines() if line.startswith("ExecStart="))
    before, _, _ = start.removeprefix("ExecStart=").partition("/usr/bin/dfs ")
    service = ["sh", "-c", "kill -HUP $$ && echo goes on"]
    done = subprocess.run([*before.split(), *service], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (0, "goes on\n")


@EVERY_UNIT
def test_units_read_the_files_of_the_page(unit: Path) -> None:
    start = next(line for line in unit.read_text().splitlines() if line.startswith("ExecStart="))
    named = {Path(word).name for word in start.split() if word.endswith(".toml")}
    assert named <= {*FILES, "chunkserver-%i.toml", "master-%i.toml"}


def test_the_servers_of_a_large_machine_differ_in_all_but_the_machine(tmp_path: Path) -> None:
    [block] = blocks(LARGE_MACHINES)
    lines = block.text.replace("/etc/dfs", str(tmp_path)).splitlines()
    text = "\n".join(line for line in lines if not line.startswith(("install", "systemctl")))
    subprocess.run(["bash", "-e"], input=f"id=2\n{text}", text=True, check=True)
    one, other = (vars(load(Chunkserver, f"{tmp_path}/chunkserver-{n}.toml")) for n in (1, 2))
    assert [key for key in one if one[key] != other[key]] == ["id", "listen", "data_dirs"]
    assert one["machine"]


def test_the_servers_of_a_further_shard_have_the_files_of_their_units(tmp_path: Path) -> None:
    lines = blocks(SHARDS)[0].text.replace("/etc/dfs", str(tmp_path)).splitlines()
    text = "\n".join(line for line in lines if not line.startswith(("install", "systemctl")))
    subprocess.run(["bash", "-e"], input=f"id=2\n{text}", text=True, check=True)
    master = load(Master, f"{tmp_path}/master-1.toml")
    server = load(Chunkserver, f"{tmp_path}/chunkserver-3.toml")
    assert (master.shard, master.region) == (server.shard, server.region) == (1, "eu")
    assert (master.data_dir, server.masters) == (
        "/var/lib/dfs/master-1",
        (*master.masters.values(),),
    )


@pytest.mark.parametrize("name", ["chunkserver", "master", "mirror"])
def test_a_unit_and_its_template_confine_alike(name: str) -> None:
    single, template = ((UNITS / f"dfs-{name}{at}.service").read_text() for at in ("", "@"))
    assert single.partition("CapabilityB")[2] == template.partition("CapabilityB")[2] != ""
