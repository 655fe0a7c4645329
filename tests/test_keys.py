"""Key files: one key or several, and what happens when they change."""

import codecs
import tempfile
from pathlib import Path

import pytest

from dfs.config.key_file import Keyring, fingerprint, read_keys
from dfs.errors import Failure
from tests.conftest import ExpectedLogs

OLD, NEW = b"0123456789abcdef" * 4, b"FEDCBA9876543210" * 2


@pytest.mark.parametrize(
    ("content", "keys"),
    [
        (OLD, (OLD,)),
        (OLD + b"\n", (OLD,)),
        (OLD + b"\r\n" + NEW + b" \r\n", (OLD, NEW)),
        (OLD + b"\n" + NEW + b"\n" + OLD, (OLD, NEW)),
        (b"sixteen letters!\n", (b"sixteen letters!",)),
        (b"0123456789abcdef\n" + OLD, (b"0123456789abcdef\n" + OLD,)),  # one line is too short
        (OLD + b"\n\n" + NEW, (OLD + b"\n\n" + NEW,)),
        (b"\x00\xff" * 16, (b"\x00\xff" * 16,)),
    ],
)
def test_lines_of_hexadecimal_digits_are_keys_and_all_else_is_one(
    content: bytes, keys: tuple[bytes, ...], tmp_path: Path
) -> None:
    (tmp_path / "key").write_bytes(content)
    assert read_keys(str(tmp_path / "key")) == keys


def test_a_keyring_follows_its_file(tmp_path: Path) -> None:
    path = tmp_path / "key"
    path.write_bytes(OLD)
    keyring = Keyring.load(str(path))
    keyring.refresh()
    assert (keyring.first, keyring.keys) == (OLD, (OLD,))
    path.write_bytes(NEW + b"\n" + OLD)
    keyring.refresh()
    assert (keyring.first, keyring.keys) == (NEW, (NEW, OLD))


def test_a_file_that_cannot_be_used_changes_nothing(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("stay in use")
    path = tmp_path / "key"
    path.write_bytes(OLD)
    keyring = Keyring.load(str(path))
    for change in (lambda: path.write_bytes(b"short"), path.unlink):
        change()
        keyring.refresh()
        keyring.refresh()
        assert keyring.keys == (OLD,)
    assert caplog.text.count("stay in use") == 2
    with pytest.raises(Failure):
        Keyring.load(str(path))


def test_a_key_that_everybody_can_use_is_refused() -> None:
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        (path := Path(directory, "key")).write_bytes(OLD)
        path.chmod(0o644)
        assert read_keys(str(path)) == (OLD,)  # nobody else can enter the directory
        path.parent.chmod(0o755)
        for mode in (0o644, 0o602):
            path.chmod(mode)
            with pytest.raises(Failure, match="open to every user"):
                Keyring.load(str(path))
        path.chmod(0o640)
        assert read_keys(str(path)) == (OLD,)


def test_a_fingerprint_tells_keys_apart_and_not_what_they_are() -> None:
    assert fingerprint(OLD) != fingerprint(NEW)
    assert len(fingerprint(OLD)) == 8
    assert fingerprint(OLD).encode() not in OLD


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (OLD + b"\n\n" + NEW + b"\n", "line 2 is blank"),
        (b"\n" + OLD + b"\n \r\n" + NEW, "line 3 is blank"),
        (OLD + b"\n# the new one\n" + NEW, "line 2 is no key"),
        (OLD + b"\n" + NEW + b" # the new one", "line 2 is no key"),
        (OLD + b'\n"' + NEW + b'"', "line 2 is no key"),
        (OLD + b"\n" + NEW[:20], "line 2 is no key"),
        (OLD + NEW + b"\n", "line 1 has two keys"),
        (codecs.BOM_UTF8 + OLD + b"\n" + NEW, "line 1 begins with a byte order mark"),
        (OLD.decode().encode("utf-16"), "line 1 begins with a byte order mark"),
        (OLD.decode().encode("utf-16-le"), "or is UTF-16"),
    ],
)
def test_a_mistake_in_a_changed_file_is_named_and_the_keys_stay(
    content: bytes, said: str, tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs(f"{said}.* stay in use")
    path = tmp_path / "key"
    path.write_bytes(OLD)
    keyring = Keyring.load(str(path))
    path.write_bytes(content)
    keyring.refresh()
    assert keyring.keys == (OLD,)
    assert said in keyring.problem
    path.write_bytes(b"\n" + OLD + b"\n" + NEW + b"\n\n")
    keyring.refresh()
    assert (keyring.keys, keyring.problem) == ((OLD, NEW), "")


def test_a_cluster_whose_single_key_has_a_comment_goes_on(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("counts as one key")
    path, content = tmp_path / "key", b"# home\n" + OLD
    path.write_bytes(content)
    keyring = Keyring.load(str(path))
    assert "line 1 is no key" in caplog.text
    path.write_bytes(content + b"\n")
    keyring.refresh()
    assert (keyring.keys, keyring.problem) == ((content,), "")
