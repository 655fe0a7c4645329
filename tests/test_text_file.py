"""Secrets, certificates and paths as editors and shells save them."""

import io
import subprocess

import pytest

from dfs import config
from dfs.config import text_file
from dfs.errors import Failure
from dfs.library.location import Location, locate
from dfs.net.http.tls import Certificate
from tests.support.certificates import make_certificate


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("end", ["", "\n", "\r\nmore\r\n"])
def test_a_password_is_the_same_however_it_is_saved(encoding, end):
    assert text_file.read_secret(io.BytesIO(f"grün 上 {end}".encode(encoding))) == "grün 上 "


def test_the_encoding_of_a_password_is_not_guessed():
    with pytest.raises(Failure, match="save the file as UTF-8"):
        text_file.read_secret(io.BytesIO("grün".encode("cp1252")))


def test_variables_lose_quotes_and_marks():
    expected = Location(url="https://a.example", token="abc")
    assert locate('"https://a.example"\r', "\ufeffabc\r\n") == expected


def test_a_tilde_is_the_home_and_refused_if_data_is_under_that_name(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "client.toml").write_text('cluster = "c"\nmasters = ["a:1"]\nkey_file = "~/key"')
    assert config.load(config.Client, "~/client.toml").key_file == f"{tmp_path}/key"
    (tmp_path / "~/key").mkdir(parents=True)
    with pytest.raises(Failure, match="write the whole path"):
        config.load(config.Client, "~/client.toml")


def test_a_certificate_may_be_utf_16_but_its_key_not_locked(tmp_path):
    chain, key, locked = (tmp_path / name for name in ("chain", "key", "locked"))
    make_certificate(chain, key)
    locking = ["openssl", "pkey", "-in", key, "-out", locked, "-aes128", "-passout", "pass:abcd"]
    subprocess.run(locking, check=True)
    for file in (chain, key):
        file.write_text(file.read_text(), "utf-16", newline="\r\n")
    assert Certificate(str(chain), str(key)).context()
    with pytest.raises(Failure, match="has a passphrase"):
        Certificate(str(chain), str(locked))


def test_keys_and_buckets_are_relative_to_the_file(tmp_path):
    usual = 'cluster = "c"\nmasters = ["a:1"]\nlisten = "b:1"\nkey_file = "k"\ndata_dirs = ["d"]\n'
    (tmp_path / "c.toml").write_text(f'{usual}id = 1\nkeys_dir = "vault"\nbuckets_dir = ""')
    loaded = config.load(config.Chunkserver, str(tmp_path / "c.toml"))
    assert (loaded.keys_dir, loaded.buckets_dir) == (f"{tmp_path}/vault", "")
