"""Configuration files are checked strictly; an error is one line naming file, key and remedy."""

from pathlib import Path

import msgspec
import pytest

from dfs import config
from dfs.config import Chunkserver, Client, Master
from dfs.errors import Code, Failure

CLIENT = 'cluster = "c"\nkey_file = "key"\nmasters = ["127.0.0.1:1"]\n'
MASTER = (
    'cluster = "c"\nid = 1\nlisten = "127.0.0.1:1"\ndata_dir = "d"\nkey_file = "key"\n'
    '[masters]\n1 = "127.0.0.1:1"\n'
)
CHUNKSERVER = (
    'cluster = "c"\nid = 1\nlisten = "127.0.0.1:1"\ndata_dirs = ["a", "/b"]\nkey_file = "key"\n'
    'masters = ["127.0.0.1:1"]\n'
)


def refused(cls: type, text: str, directory: Path) -> str:
    path = directory / "some.toml"
    path.write_text(text)
    with pytest.raises(Failure) as failure:
        config.load(cls, str(path))
    assert failure.value.code is Code.CONFIG
    assert failure.value.message.startswith(f"{path}: ")
    assert "\n" not in failure.value.message
    return failure.value.message


def load[C](cls: type[C], text: str, directory: Path) -> C:
    path = directory / "some.toml"
    path.write_text(text)
    return config.load(cls, str(path))


def test_defaults_stand_where_nothing_is_said(tmp_path: Path) -> None:
    loaded = load(Client, CLIENT, tmp_path)
    assert loaded.rpc == config.Rpc()
    assert loaded.limits == config.ClientLimits()


def test_relative_paths_are_relative_to_the_file(tmp_path: Path) -> None:
    assert load(Client, CLIENT, tmp_path).key_file == str(tmp_path / "key")
    assert load(Master, MASTER, tmp_path).data_dir == str(tmp_path / "d")
    assert load(Chunkserver, CHUNKSERVER, tmp_path).data_dirs == (str(tmp_path / "a"), "/b")


def test_nested_tables_are_checked_like_the_top(tmp_path: Path) -> None:
    loaded = load(Client, CLIENT + "[limits]\nretry_for_s = 5\n", tmp_path)
    assert loaded.limits.retry_for_s == 5.0
    message = refused(Client, CLIENT + "[limits]\nnonsense = 1\n", tmp_path)
    assert "limits: unknown key 'nonsense'" in message


def test_numbers_may_name_their_units(tmp_path: Path) -> None:
    text = '[limits]\ncache_bytes = "256MB"\nretry_for_s = "2.5 min"\nparallel_files = "4"\n'
    loaded = load(Client, f'{CLIENT}{text}[mount]\nread_ahead_kb = "2 MiB"\n', tmp_path)
    assert loaded.limits.cache_bytes == 256 << 20
    assert loaded.limits.retry_for_s == 150.0
    assert loaded.limits.parallel_files == 4
    assert loaded.mount.read_ahead_kb == 2048
    text = '[limits]\nscrub_bytes_per_s = "10 MB/s"\n[rpc]\nmax_payload_bytes = 1e9\n'
    server = load(Chunkserver, CHUNKSERVER + text, tmp_path)
    assert server.limits.scrub_bytes_per_s == 10 << 20
    assert server.rpc.max_payload_bytes == 1_000_000_000


def test_capitals_and_spaces_do_not_matter_where_they_say_nothing(tmp_path: Path) -> None:
    text = CLIENT.replace("127.0.0.1:1", " 127.0.0.1:1 ") + 'log_format = "JSON"\n'
    loaded = load(Client, text, tmp_path)
    assert (loaded.masters, loaded.log_format) == (("127.0.0.1:1",), "json")


def test_the_command_line_takes_the_place_of_the_file(tmp_path: Path) -> None:
    path = tmp_path / "some.toml"
    path.write_text(CLIENT + 'log_format = "json"\n')
    loaded = config.load(Client, str(path), log_format="text", metrics_listen=None)
    assert (loaded.log_format, loaded.metrics_listen) == ("text", "")


def test_a_key_that_is_gone_is_refused_with_the_remedy(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="it is called 'rest_after_s' now"):
        load(Chunkserver, CHUNKSERVER + "[limits]\nsettle_after_s = 7\n", tmp_path)


def test_the_directories_of_keys_and_buckets_are_relative_to_the_file(tmp_path: Path) -> None:
    server = load(Chunkserver, f'keys_dir = "k/"\nbuckets_dir = "./b"\n{CHUNKSERVER}', tmp_path)
    assert (server.keys_dir, server.buckets_dir) == (f"{tmp_path}/k", f"{tmp_path}/b")


def test_a_directory_is_given_once(tmp_path: Path) -> None:
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    for one, other in (("real", "link"), ("a", "./a/"), ("link", "real")):
        text = CHUNKSERVER.replace('["a", "/b"]', f'["{one}", "/b", "{other}"]')
        message = refused(Chunkserver, text, tmp_path)
        assert f"{tmp_path}/{one} and {tmp_path}/{other} are the same directory" in message


@pytest.mark.parametrize(
    ("text", "about"),
    [
        (CLIENT + "master = 1\n", "unknown key 'master': is 'masters' meant?"),
        (
            CLIENT + "colour = 1\n",
            "unknown key 'colour'; known are cache_dir, cache_dir_bytes, cache_dir_encrypted, ",
        ),
        (CLIENT + "retry_for_s = 1\n", "'retry_for_s': it belongs under [limits]"),
        (
            CLIENT + "[log]\nlog_format = 'text'\n",
            "log: unknown key 'log_format': it belongs above",
        ),
        (CLIENT.replace("cluster", "#"), "'cluster' is missing"),
        (CLIENT.replace('"key"', '""'), "key_file: it is empty"),
        (CLIENT.replace('"c"', "5"), "cluster: expected text in quotes, not a whole number"),
        (
            CLIENT.replace('["127.0.0.1:1"]', '"127.0.0.1:1"'),
            "masters: expected a list in [], not text in quotes",
        ),
        (
            CLIENT.replace('"c"', "2026-01-31"),
            "cluster: expected text in quotes, not a date or time",
        ),
        (
            CLIENT.replace('["127.0.0.1:1"]', "[1]"),
            "masters: expected text in quotes, not a whole number",
        ),
        (CLIENT.replace('["127.0.0.1:1"]', "[]"), "masters: expected at least one"),
        (CLIENT.replace("127.0.0.1:1", "127.0.0.1"), "masters: '127.0.0.1' is not host:port"),
        (CLIENT.replace("127.0.0.1:1", "h:99999"), "masters: 'h:99999' is not host:port"),
        (CLIENT.replace("127.0.0.1:1", "h:" + "9" * 5000), "is not host:port"),
        (CLIENT + "[limits]\nretry_for_s = -1\n", "retry_for_s: -1.0 is negative"),
        (CLIENT + "[limits]\nretry_for_s = nan\n", "retry_for_s: nan is not a finite number"),
        (CLIENT + "[limits]\nparallel_files = 0\n", "parallel_files: 0 is too small"),
        (
            CLIENT + "[limits]\nparallel_files = true\n",
            "parallel_files: expected a whole number, not true or false",
        ),
        (CLIENT + "limits = 3\n", "limits: expected a table"),
        (CLIENT + 'metrics_listen = ":x"\n', "metrics_listen: ':x' is not host:port"),
        (CLIENT + 'log_format = "xml"\n', "log_format: 'xml' is none of text, json"),
        (CLIENT + 'log_level = "loud"\n', "'loud' is none of debug, info, warning, error"),
        (CLIENT + '[limits]\nretry_for_s = "soon"\n', "retry_for_s: 'soon' is not a time such as"),
        (CLIENT + '[limits]\ncache_bytes = "big"\n', "cache_bytes: 'big' is no size such as 500M"),
        (CLIENT + '[limits]\nparallel_files = "two"\n', "parallel_files: 'two' is no number"),
        (CLIENT + "[log]\nsimilar_lines = 0\n", "similar_lines: 0 is too small"),
        ("= nonsense", "not valid TOML"),
    ],
)
def test_what_is_wrong_is_said_in_one_line(text: str, about: str, tmp_path: Path) -> None:
    assert about in refused(Client, text, tmp_path)


@pytest.mark.parametrize(
    ("text", "about"),
    [
        (MASTER + 'advertise = "h:1"\n', "masters: unknown key 'advertise': it belongs above the"),
        (MASTER.replace("id = 1", "id = 0"), "id: 0 is too small"),
        (MASTER.replace("id = 1", "id = 2"), "masters: this master's id 2 is not among them"),
        (MASTER.replace('\n1 = "', '\none = "'), "masters: 'one' is not a master's id"),
        (MASTER.replace('"d"', '""'), "data_dir: it is empty"),
        (MASTER.replace('listen = "127.0.0.1:1"', 'listen = "1"'), "listen: '1' is not host:port"),
    ],
)
def test_a_masters_file_must_make_sense(text: str, about: str, tmp_path: Path) -> None:
    assert about in refused(Master, text, tmp_path)


def test_a_file_that_is_not_there_or_not_text_is_one_line(tmp_path: Path) -> None:
    with pytest.raises(Failure, match="No such file"):
        config.load(Client, str(tmp_path / "none"))
    (tmp_path / "binary").write_bytes(b"\xff\xfe\x00")
    with pytest.raises(Failure, match="not valid TOML"):
        config.load(Client, str(tmp_path / "binary"))


def test_a_key_must_be_long_enough_and_is_stripped(tmp_path: Path) -> None:
    path = tmp_path / "key"
    path.write_bytes(b"0123456789abcdef\n")
    assert config.load_key(str(path)) == b"0123456789abcdef"
    path.write_bytes(b"short\n")
    with pytest.raises(Failure, match="expected at least 16 bytes"):
        config.load_key(str(path))
    with pytest.raises(Failure, match="No such file"):
        config.load_key(str(tmp_path / "none"))


def test_the_default_limits_can_be_encoded() -> None:
    limits = config.MasterLimits()
    assert msgspec.json.decode(msgspec.json.encode(limits))["copies_per_server"] == 2
    assert "copies_per_server=2," in repr(limits)


@pytest.mark.parametrize(
    ("text", "value"), [("true", True), ('"no"', False), ('"late"', "late"), ('" Late"', "late")]
)
def test_follow_sizes_has_three_values(tmp_path: Path, text: str, value: object) -> None:
    loaded = load(Client, f"{CLIENT}[mount]\nfollow_sizes = {text}\n", tmp_path)
    assert loaded.mount.follow_sizes == value


@pytest.mark.parametrize("text", ['"lazy"', "20", "[]"])
def test_another_value_of_follow_sizes_is_refused(tmp_path: Path, text: str) -> None:
    message = refused(Client, f"{CLIENT}[mount]\nfollow_sizes = {text}\n", tmp_path)
    assert message.endswith('follow_sizes: expected true, false or "late"')
