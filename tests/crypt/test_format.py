"""The format by itself. `test_gocryptfs.py` compares it with the real program."""

import errno
import hashlib
import json
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs.errors import Failure
from dfs.remote.crypt import contents, keys
from dfs.remote.crypt.contents import HEADER_BYTES, STORED_BLOCK_BYTES, Decryptor, Encryptor
from dfs.remote.crypt.eme import Eme
from dfs.remote.crypt.keys import Key
from dfs.rules.namespace.encrypted_names import looks_encrypted

KEY, RANDOM = Key(bytes(range(32))), Random(0).randbytes
SIZES = st.sampled_from([0, 1, 4095, 4096, 4097, 8192]) | st.integers(0, 20_000)
ZEROS = Eme(bytes(32))


def digest(data):
    return hashlib.sha256(data).hexdigest()


# IEEE P1619's vectors for EME-32-AES, as the tests of github.com/rfjakob/eme have them. Each has
# 512 bytes, of which the first 8 and the SHA-256 are here. The second of a pair takes its key,
# tweak and input from the first one's result, and is applied 100 times.
@pytest.mark.parametrize(
    ("direction", "once", "repeated"),
    [
        (
            Eme.encrypt,
            "9f2e6c3daecae79e 7db861e039925bcce41a7dd1d8c3af62a4c114a0d906904929f6f2aadf11898f",
            "36008c95e732a231 c370a1d1913779657e9806eb084535b4c339b1995b5f81ce2e7d8b12d3dd85ea",
        ),
        (
            Eme.decrypt,
            "080905dee8ebcc89 2cf26c1331659aa00d5b8ea6b1d1111ee9d07eed733d858c6edbb512d1a5d4be",
            "78d8f9c2baaebcb9 f2e583b911bcb72673e32cab161503efcff2ceb5826b263247160510e6247be7",
        ),
    ],
    ids=["encrypt", "decrypt"],
)
def test_eme_passes_the_vectors_of_ieee_p1619(direction, once, repeated):
    data = direction(ZEROS, bytes(16), bytes(512))
    assert f"{data[:8].hex()} {digest(data)}" == once
    eme, tweak = Eme(data[:32]), data[32:48]
    for _ in range(100):
        data = direction(eme, tweak, data)
    assert f"{data[:8].hex()} {digest(data)}" == repeated


def test_eme_passes_the_shortest_and_longest_vector_of_gocryptfs():
    assert ZEROS.encrypt(bytes(16), bytes(16)).hex() == "f1b9ce8ca15a4ba9fb476905434b9fd3"
    longest = "44ea4ab31f9e4c83420f1bfe7782ded2e2421c92ac416a830cf46f3ea4cb5ff1"
    assert digest(ZEROS.encrypt(bytes(16), bytes(2048))) == longest


@given(st.binary(min_size=1, max_size=175))
def test_a_name_returns_if_it_is_one(name):
    stored = KEY.names.encrypt(name)
    is_name = not (set(name) & set(b"/\0") or name in (b".", b".."))
    assert looks_encrypted(stored)
    assert len(stored) <= 255
    assert KEY.names.decrypt(stored) == (name if is_name else None)


@pytest.mark.parametrize("name", [b"", b".", b"..", b"../a", b"a\0"])
def test_a_name_that_would_leave_its_directory_does_not_decrypt(name):
    assert KEY.names.decrypt(KEY.names.encrypt(name)) is None


def test_a_name_has_one_spelling():
    stored = KEY.names.encrypt(b"a")
    for other in (stored + b"==", stored + b"\n", stored[:-1] + bytes([stored[-1] + 1])):
        assert KEY.names.decrypt(other) is None


def test_a_name_of_176_bytes_is_refused():
    with pytest.raises(Failure, match="at most 175 bytes") as raised:
        KEY.names.encrypt(bytes(176))
    assert raised.value.errno == errno.ENAMETOOLONG


def in_pieces(coder, data, length):
    pieces = [coder.add(data[at : at + length]) for at in range(0, len(data), length)]
    return b"".join((*pieces, coder.add(b"", is_last=True)))


@given(SIZES, st.integers(7, 9000), st.integers(0, 20_000), st.integers(1, 9000))
def test_contents_return_whole_in_pieces_and_by_range(size, piece, offset, length):
    data = RANDOM(size)
    stored = in_pieces(Encryptor(KEY.contents, RANDOM), data, piece)
    assert (len(stored), contents.plain_size(len(stored))) == (contents.stored_size(size), size)
    assert in_pieces(Decryptor(KEY.contents), stored, piece) == KEY.contents.decrypt(stored) == data
    start, count = contents.stored_range(offset, length)
    if data:
        part = KEY.contents.decrypt_range(stored[:18], stored[start:][:count], offset, length)
        assert part == data[offset : offset + length]


def test_no_file_id_or_nonce_is_used_twice():
    files = [KEY.contents.encrypt(bytes(3 * 4096), RANDOM) for _ in range(2)]
    starts = 2, *range(HEADER_BYTES, len(files[0]), STORED_BLOCK_BYTES)
    assert len({file[at : at + 16] for file in files for at in starts}) == 8


def test_changed_moved_and_cut_blocks_do_not_decrypt():
    one, other = (KEY.contents.encrypt(bytes(2 * 4096), RANDOM) for _ in range(2))
    middle = HEADER_BYTES + STORED_BLOCK_BYTES
    wrong = [one[:at] + bytes([one[at] ^ 1]) + one[at + 1 :] for at in (1, 5, 20, 99, len(one) - 1)]
    wrong += [one[:18] + one[middle:] + one[18:middle], one[:middle] + other[middle:]]
    wrong += [one[:size] for size in (1, 17, 19, middle + 32, len(one) - 1)]
    for stored in wrong:
        assert contents.plain_size(len(stored))
        with pytest.raises(Failure, match="does not decrypt"):
            KEY.contents.decrypt(stored)


@pytest.fixture
def config(monkeypatch):
    monkeypatch.setattr(keys, "COST", keys.COST_MIN)
    return keys.wrap(KEY, b"right", RANDOM)


def test_only_the_passphrase_unwraps_the_key(config):
    assert keys.unwrap(config, b"right", "it").master == KEY.master
    assert Key.parse(f" {KEY.as_text()}\r\n").master == KEY.master
    with pytest.raises(Failure, match="not the passphrase"):
        keys.unwrap(config, b"wrong", "it")


@pytest.mark.parametrize(
    "flags",
    [
        ["HKDF", "GCMIV128", "PlaintextNames"],
        [*keys.FLAGS, "DirIV"],
        [*keys.FLAGS, "AESSIV"],
        [one for one in keys.FLAGS if one != "HKDF"],
    ],
)
def test_other_feature_flags_are_refused(config, flags):
    edited = json.dumps(json.loads(config) | {"FeatureFlags": flags}).encode()
    with pytest.raises(Failure, match="does not accept"):
        keys.unwrap(edited, b"right", "it")


@pytest.mark.parametrize("change", [{"N": 1 << 40}, {"N": 3000}, {"P": 1 << 20}, {"Salt": 5}])
def test_a_damaged_configuration_is_refused_before_any_work(config, change):
    edited = json.loads(config)
    edited["ScryptObject"] |= change
    with pytest.raises(Failure, match="damaged"):
        keys.unwrap(json.dumps(edited).encode(), b"right", "it")
