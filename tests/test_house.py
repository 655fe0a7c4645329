"""The house rules hold over the whole tree, and each rule catches what it is for."""

from __future__ import annotations

import functools
import re
import subprocess
import sys
import warnings
from collections import defaultdict

import pytest

from tests import house, names
from tests.house import CODE_RULES, PACKAGES, REPLAY_RULES, ROOT, TEST_RULES, Module, Rule
from tests.listed import added_entries, listed

CODE = "dfs/example.py"
TEST = "tests/test_example.py"
LONG_FUNCTION = "def f() -> None:\n" + "    x = 1\n" * house.FUNCTION_LINES
pytestmark = pytest.mark.xdist_group("house")  # what one of them has parsed the others have, too
HEAD = '"""A module."""\n'


def test_the_tree_was_found() -> None:
    paths = [module.path for module in house.tree_modules(*PACKAGES)]
    assert "dfs/runtime/env.py" in paths


@functools.cache
def violations(rules: tuple[Rule, ...], *tops: str) -> dict[Rule, list[str]]:
    """What breaks each of these rules. Parsing takes most of the time: once for all of them."""
    found: dict[Rule, list[str]] = defaultdict(list)
    for module in house.tree_modules(*tops):
        for rule in rules:
            found[rule] += map(str, rule(module))
    return found


@pytest.fixture(scope="module")
def code() -> list[Module]:
    return list(house.tree_modules(*PACKAGES))


@pytest.mark.parametrize("rule", CODE_RULES, ids=lambda rule: rule.__name__)
def test_the_code_keeps(rule: Rule, code: list[Module]) -> None:
    found = [str(violation) for module in code for violation in rule(module)]
    assert not found, "\n" + "\n".join(found)


@pytest.mark.parametrize("rule", TEST_RULES, ids=lambda rule: rule.__name__)
def test_the_tests_keep(rule: Rule) -> None:
    found = violations(TEST_RULES, "tests")[rule]
    assert not found, "\n" + "\n".join(found)


@pytest.mark.parametrize("rule", REPLAY_RULES, ids=lambda rule: rule.__name__)
def test_the_simulated_world_keeps(rule: Rule) -> None:
    found = violations(REPLAY_RULES, house.SIMULATED_WORLD)[rule]
    assert not found, "\n" + "\n".join(found)


def test_import_cycles_are_short(code: list[Module]) -> None:
    assert house.import_cycles(code) == []
    ring = [Module(f"dfs/m{n}.py", f"from dfs import m{(n + 1) % 4}") for n in range(4)]
    assert house.import_cycles(ring) == [["dfs.m0", "dfs.m1", "dfs.m2", "dfs.m3"]]


def test_long_modules_are_pointed_out() -> None:
    """Advice, shown among the warnings."""
    for module in house.tree_modules(*PACKAGES, "tests"):
        for advice in house.module_length_advice(module):
            warnings.warn(str(advice), stacklevel=1)
    assert list(
        house.module_length_advice(Module(CODE, "x = 1\n" * (house.MODULE_ADVICE_LINES + 1)))
    )


def test_exceptions_have_reasons_and_their_files_exist() -> None:
    for (prefix, _), reason in house.ALLOWED.items():
        assert reason
        assert list(ROOT.glob(f"{prefix.rstrip('/')}*")), f"nothing begins with {prefix} any more"


CAUGHT = [
    (house.import_direction, CODE, "import master.server"),
    (house.import_direction, "master/x.py", "from chunkserver.replica import Replica"),
    (house.import_direction, "fuse/x.py", "def f() -> None:\n    from tests import house"),
    (house.import_layers, "dfs/gateway/web/x.py", "from dfs.gateway.s3.auth.keys import Keys"),
    (house.import_layers, "dfs/gateway/accounts/x.py", "from dfs.gateway import web"),
    (house.import_layers, "dfs/client/x.py", "import dfs.files.user_files"),
    (house.import_layers, "dfs/files/x.py", "from dfs.gateway.common import rights"),
    (house.master_layers, "master/state/x.py", "from master.leases.gate import Gate"),
    (house.master_layers, "master/chunks/x.py", "if TYPE_CHECKING:\n    from master import packs"),
    (house.function_length, CODE, LONG_FUNCTION),
    (house.module_docstring, CODE, "x = 1"),
    (house.seams, CODE, "import time"),
    (house.seams, CODE, "from time import monotonic"),
    (house.seams, CODE, "import os\nx = os.urandom(3)"),
    (house.seams, CODE, "import trio as t\nasync def f() -> None:\n    await t.sleep(1)"),
    (house.seams, CODE, "from trio import move_on_after"),
    (house.seams, CODE, "import trio\ntrio.to_thread.run_sync(print)"),
    (house.seams, CODE, "import trio\ntrio.open_tcp_stream('h', 1)"),
    (house.seams, CODE, "open('x')"),
    (house.seams, CODE, "from pathlib import Path\nPath('x').read_text()"),
    (house.seams, "dfs/config/__init__.py", "import random"),
    (house.mutable_globals, CODE, "seen = {}\ndef f() -> None:\n    seen['x'] = 1"),
    (house.mutable_globals, CODE, "seen: list[int] = []\ndef f() -> None:\n    seen.append(1)"),
    (house.mutable_globals, CODE, "n = 0\ndef f() -> None:\n    global n\n    n = 1"),
    (house.set_order, CODE, "for x in {1, 2}:\n    pass"),
    (house.set_order, CODE, "def f(a):\n    return [x for x in set(a) - {1}]"),
    (house.set_order, CODE, "names = frozenset('ab')\nx = list(names)"),
    (
        house.set_order,
        CODE,
        "class C:\n    x: set[str]\n    def f(self):\n        for y in self.x:\n            y",
    ),
    (house.identity_order, CODE, "x = sorted([], key=lambda y: id(y))"),
    (house.identity_order, CODE, "x = hash('a') % 7"),
    (house.broad_except, CODE, "try:\n    f()\nexcept:\n    pass"),
    (house.broad_except, CODE, "try:\n    f()\nexcept (OSError, Exception):\n    g()  # why"),
    (house.broad_except, CODE, "try:\n    f()\nexcept Exception:\n    log.error('x')"),
    (house.test_imports, TEST, "from tests.rpc.test_calls import Gate"),
    (house.test_imports, TEST, "from tests.rpc import test_calls"),
    (house.test_imports, TEST, "from . import test_calls"),
    (house.test_sleeps, TEST, "import time\ntime.sleep(1)"),
    (house.test_sleeps, TEST, "from trio import sleep\nasync def f():\n    await sleep(1)"),
    (
        house.test_sleeps,
        TEST,
        "from dfs.runtime.real import RealEnv\nasync def f(env):\n    await env.clock.sleep(1)",
    ),
]

PASSED = [
    (house.import_direction, "master/x.py", "from dfs.errors import Failure\nimport master.y"),
    (house.import_layers, "dfs/gateway/web/x.py", "from dfs.gateway.accounts import tokens"),
    (house.master_layers, "master/packs/x.py", "from master.chunks import servers"),
    (house.module_docstring, CODE, ""),
    (house.seams, "dfs/runtime/real/x.py", "import socket, time, threading"),
    (house.seams, CODE, "import trio\nx = trio.Event()\ny = trio.sleep_forever()"),
    (house.seams, CODE, "def f(env) -> None:\n    env.disk.open('x')\n    env.clock.sleep(1)"),
    (house.seams, "dfs/config/text_file.py", "open('x')"),
    (house.seams, CODE, "def f(time: int) -> str:\n    return str(time.real)"),
    (house.mutable_globals, CODE, "LIMITS = {'a': 1}\ndef f() -> int:\n    return LIMITS['a']"),
    (house.mutable_globals, CODE, "x = []\ndef f() -> None:\n    x = []\n    x.append(1)"),
    (house.set_order, CODE, "for x in sorted({1, 2}):\n    pass"),
    (house.set_order, CODE, "x = 1 in {1, 2}"),
    (house.identity_order, CODE, "class C:\n    def __hash__(self):\n        return hash(1)"),
    (house.broad_except, CODE, "try:\n    f()\nexcept Exception:\n    g()\n    raise"),
    (house.broad_except, CODE, "try:\n    f()\nexcept Exception:  # why\n    log.error('x')"),
    (
        house.broad_except,
        CODE,
        "def g():\n    log.error('x')\ntry:\n    f()\nexcept Exception:  # why\n    g()",
    ),
    (house.broad_except, CODE, "try:\n    f()\nexcept OSError:\n    pass"),
    (house.test_imports, TEST, "from tests.support.scenarios import simulate"),
    (house.test_sleeps, TEST, "async def f(world):\n    await world.clock.sleep(1)"),
]


@pytest.mark.parametrize(("rule", "path", "source"), CAUGHT)
def test_a_rule_catches(rule: Rule, path: str, source: str) -> None:
    violations = list(rule(Module(path, source)))
    assert violations
    assert str(violations[0]).startswith(path)


@pytest.mark.parametrize(("rule", "path", "source"), PASSED)
def test_a_rule_lets_pass(rule: Rule, path: str, source: str) -> None:
    assert list(rule(Module(path, source))) == []


def test_every_rule_is_shown_to_catch_something() -> None:
    shown = [rule for rule, _, _ in CAUGHT]
    assert [rule.__name__ for rule in (*CODE_RULES, *TEST_RULES) if rule not in shown] == []


def run_tool(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", *arguments]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    "arguments",
    [("ruff", "check", "."), ("ruff", "format", "--check", "."), ("mypy", "--strict")],
    ids=["ruff check", "ruff format", "mypy"],
)
@pytest.mark.timeout(600)
def test_a_tool_is_content(arguments: tuple[str, ...]) -> None:
    result = run_tool(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr


def test_ruff_catches_a_bad_module(tmp_path: object) -> None:
    bad = f"{tmp_path}/bad.py"
    with open(bad, "w") as file:
        file.write(HEAD + "import os\n")
    result = run_tool("ruff", "check", "--config", str(ROOT / "pyproject.toml"), bad)
    assert "F401" in result.stdout


def test_mypy_catches_a_bad_module(tmp_path: object) -> None:
    bad = f"{tmp_path}/bad.py"
    with open(bad, "w") as file:
        file.write(HEAD + "def f(x):\n    return x\n")
    result = run_tool("mypy", "--strict", "--config-file", str(ROOT / "pyproject.toml"), bad)
    assert "no-untyped-def" in result.stdout


KNOW_SHARDS = "tests/lists/callers_of_shard_of.txt"
SHARDS = f"""\
Only dfs/client/shards tells shards apart. Use a function from there instead of `shard_of`, or
add one there. Do not add to {KNOW_SHARDS}."""


def test_no_further_module_tells_shards_apart(code: list[Module]) -> None:
    found = {
        module.path
        for module in code
        if not module.path.startswith("dfs/client/shards/")
        and re.search(r"\bshard_of\b", module.source)
    }
    exceptions = listed(KNOW_SHARDS)
    require_none(found - exceptions, SHARDS)
    require_none(exceptions - found, f"These exceptions are gone. Remove them from {KNOW_SHARDS}:")


def test_the_list_of_modules_that_tell_shards_apart_only_shrinks() -> None:
    advice = f"{SHARDS}\nRemove these lines from {KNOW_SHARDS} again:"
    require_none(added_entries(KNOW_SHARDS), advice)


def test_no_gateway_takes_the_state_of_shard_0_for_that_of_all() -> None:
    """They use dfs/client/services.py, and not a client's `shared`."""
    paths = (ROOT / "dfs/gateway").rglob("*.py")
    assert [path for path in paths if re.search(r"[\w)]\.shared\b", path.read_text())] == []


DOCUMENTS = ("README.md", "ARCHITECTURE.md", "CONTRIBUTING.md")


def test_documents_name_files_that_exist() -> None:
    documents = [*(ROOT / "docs").rglob("*.md"), *(ROOT / name for name in DOCUMENTS)]
    tops = "|".join((*PACKAGES, "tests", "scripts", "docs"))
    named = re.compile(rf"`((?:{tops})/[\w./-]+)`")
    missing = [
        f"{document.name}: {path}"
        for document in documents
        for path in named.findall(document.read_text())
        if not (ROOT / path).exists()
    ]
    assert not missing, missing


# -- public names, private names, and the layers of master


SHARED = """\
An underscore on a name means "only this module".
Drop the underscore of what several modules share."""


def require_none(found, advice):
    if found:
        pytest.fail("\n".join([advice, *sorted(map(str, found))]), pytrace=False)


def check_private_names(modules):
    require_none(names.foreign_private_names(modules), SHARED)


def test_underscore_names_stay_in_their_module(code):
    check_private_names(code)


def test_the_architecture_has_the_layers_of_master_in_their_order():
    text = (ROOT / "ARCHITECTURE.md").read_text()
    table = text.partition("| layer of `master` |")[2].partition("\n\n")[0]
    assert tuple(re.findall(r"`(\w+)`", table)) == house.MASTER_LAYERS


OWNER = Module(
    "dfs/box.py",
    "_LIMIT = 1\nclass Box:\n    def _shut(self, other):\n        self._lid = other._lid",
)


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("from dfs.box import _LIMIT", "_LIMIT"),
        ("from dfs import box\nbox._LIMIT", "_LIMIT"),
        ("def f(box):\n    box._shut()", "_shut"),
        ("def f(box):\n    box._lid = 2", "_lid"),
        ("class Crate(Box):\n    def f(self):\n        self._shut()", "_shut"),
    ],
)
def test_an_underscore_name_of_another_module_fails(source, name):
    modules = [OWNER, Module("dfs/user.py", source)]
    with pytest.raises(pytest.fail.Exception, match=rf"dfs/user.py:\d: uses {name} of another"):
        check_private_names(modules)


def test_private_modules_and_the_underscores_of_libraries_may_be_used():
    source = "from dfs import _bag\nfrom dfs._bag import pack\nrow._replace(a=1).__class__"
    modules = [OWNER, Module("dfs/_bag.py", "def pack(): ..."), Module("dfs/user.py", source)]
    check_private_names(modules)


def test_a_new_part_of_master_needs_a_layer():
    with pytest.raises(AssertionError, match="Add it to MASTER_LAYERS"):
        list(house.master_layers(Module("master/new.py", "")))


def test_a_list_that_grows_is_noticed_even_after_a_commit(tmp_path):
    def commit():
        author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        for arguments in (["init"], ["add", "."], [*author, "commit", "-m", "Change"]):
            subprocess.run(["git", *arguments], cwd=tmp_path, check=True, capture_output=True)

    for text, added in [("a\nb\n", set()), ("a\n", set()), ("a\nb\nc\n", {"b", "c"})]:
        (tmp_path / "list").write_text(text)
        assert added_entries("list", tmp_path) == added
        commit()
        assert added_entries("list", tmp_path) == added
