"""Does what docs/operate/install.md says: its blocks are typed into the shells of `machines`."""

from pathlib import Path

from tests.packaging.machines import Machine
from tests.packaging.page import PAGE, blocks

SAFE = "until dfs status --check >/dev/null; do sleep 0.5; done"


def install(on: dict[int, Machine], page: Path = PAGE, *, before: str | None = None) -> None:
    """The page, on the machines 1, 2 and 3. It ends at the block with the text `before`."""
    for block in blocks(page):
        if before is not None and before in block.text:
            return
        print(f"on {block.machines}: {block.text.splitlines()[0]}")
        for number in block.machines:
            on[number].type(block.text)
        for number in block.machines:
            on[number].wait()


def prepare(on: dict[int, Machine], number: int) -> None:
    """On a further machine, the page up to the start of the servers."""
    on[number].type(f"id={number}")
    for block in blocks():
        if "systemctl" in block.text:
            break
        if len(block.machines) > 1:
            on[number].type(block.text)
        if "apt-get" in block.text:
            on[number].wait()
            on[1].do(f"scp -p /etc/dfs/key 10.0.0.{number}:/etc/dfs/key")
    on[number].wait()


def mount(machine: Machine) -> None:
    machine.do(next(block.text for block in blocks() if "/etc/fstab" in block.text))
