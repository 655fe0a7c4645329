"""The judge of damage takes no sound file for damaged, and notices parts that are overwritten."""

import base64
import bz2
import gzip
import io
import json
import lzma
import marshal
import struct
import zipfile
import zlib
from importlib.util import MAGIC_NUMBER
from random import Random

import pytest

from dfs.rules.damage.formats import Sample, ranges
from dfs.rules.damage.mass_changes import Fate, Named, Successors

NOISE = Random(1).randbytes(400_000)
WORDS = [Random(number).randbytes(4).hex() for number in range(3000)]


def text(length: int) -> bytes:
    return " ".join(Random(length).choices(WORDS, k=length // 9)).encode()


def archive(length: int, method: int = zipfile.ZIP_DEFLATED, *, is_streamed: bool = False) -> bytes:
    class Pipe(io.BytesIO):
        def seek(self, *_):
            raise OSError

    buffer = Pipe() if is_streamed else io.BytesIO()
    with zipfile.ZipFile(buffer, "w", method) as file:
        for number in range(8):
            file.writestr(f"{number}.xml", text(length // 8 + number))
    return buffer.getvalue()


def png(length: int) -> bytes:
    parts = [(b"IDAT", NOISE[at : at + 8192]) for at in range(0, length, 8192)]
    chunks = (kind + data for kind, data in [(b"IHDR", bytes(13)), *parts, (b"IEND", b"")])
    framed = (
        struct.pack(">I", len(one) - 4) + one + struct.pack(">I", zlib.crc32(one)) for one in chunks
    )
    return b"\x89PNG\r\n\x1a\n" + b"".join(framed)


def jpeg(length: int) -> bytes:
    head = b"\xff\xd8\xff\xe1\x01\x02" + NOISE[:256] + b"\xff\xda\x00\x02"
    return head + NOISE[:length].replace(b"\xff", b"\xff\0") + b"\xff\xd9"


def pdf(length: int) -> bytes:
    streams = (zlib.compress(text(length // 8 + number)) for number in range(8))
    return (
        b"%PDF-1.7\n" + b"".join(b"stream\n%b\nendstream\n" % one for one in streams) + b"%%EOF\n"
    )


def is_damage(old: str, data: bytes, new: str = "", **known) -> bool:
    sample = Sample(len(data), *(data[at : at + length] for at, length in ranges(len(data))))
    return Fate(old.encode(), (new or old).encode(), **known).is_damage(sample)


MAKERS = {
    "a.txt": text,
    "a.docx": archive,
    "a.odt": lambda length: archive(length, is_streamed=True),
    "a.zip": lambda length: archive(length // 2, zipfile.ZIP_STORED),
    "a.png": png,
    "a.jpg": jpeg,
    "a.pdf": pdf,
}


@pytest.mark.parametrize("name", MAKERS)
@pytest.mark.parametrize("length", [40_000, 380_000])
def test_a_document_is_sound_until_a_part_is_overwritten(name, length):
    data = MAKERS[name](length)
    assert not is_damage(name, data)
    stripes = b"".join(
        NOISE[at : at + 16] + data[at + 16 : at + 32] for at in range(0, len(data), 32)
    )
    for damaged in (
        NOISE[: len(data)],
        bytes(len(data)),
        NOISE[:100] + data[100:],
        data[:2000] + NOISE[-4096:] + data[6096:],
        data[:512] + stripes[512:],
        base64.encodebytes(NOISE[:length]),
        b"Salted__" + NOISE[:999],
    ):
        assert is_damage(name, damaged), damaged[:20]
    for rest in (b"", b"\n"):
        assert is_damage(name, rest, old_bytes=length)
    assert is_damage(name, b"Pay to get it back.", old_bytes=length) == (name != "a.txt")
    assert is_damage(name, NOISE[:length], "a.enc")
    assert not is_damage(name, b"")


@pytest.mark.parametrize("name", ["a.docx", "a.png", "a.pdf", "a.jpg"])
def test_a_document_without_its_end_is_damaged(name):
    data = MAKERS[name](40_000)
    assert is_damage(name, data[: len(data) // 2])


def test_what_programs_make_of_documents_is_sound():
    plain, japanese = (
        text(90_000),
        "".join(map(chr, Random(1).choices(range(0x3041, 0x9000), k=9000))),
    )
    for new, data in {
        "a.txt.gz": gzip.compress(plain),
        "a.txt.bz2": bz2.compress(plain),
        "a.txt.xz": lzma.compress(plain),
        "a.txt.br": NOISE,
        "a.bin": struct.pack("<9000d", *(Random(number).random() for number in range(9000))),
        "a.raw": bytes(999) + struct.pack("<9000h", *Random(1).choices(range(-5000, 5000), k=9000)),
        "a.mp3": b"ID3" + NOISE,
        "a.pyc": MAGIC_NUMBER + bytes(12) + marshal.dumps(compile("a = 1", "a" * 99, "exec")),
        "a.jpg": jpeg(9000) + b"....ftyp" + NOISE,
        "a.txt.imported": plain,
        "a.txt.utf8": japanese.encode(),
        "a.txt.utf16": japanese.encode("utf-16"),
        "a.txt.json": json.dumps({"picture": base64.b64encode(NOISE).decode()}).encode(),
        "a.txt.hex": NOISE.hex().encode(),
    }.items():
        assert not is_damage("a.txt", data, new), new
    assert not is_damage("a.ibd", NOISE)


def test_a_name_alone_counts_only_with_a_known_ending():
    assert is_damage("a.docx", text(999), "a.locked")
    assert is_damage("a.ibd", text(999), "a.ibd.WNCRY")
    assert not is_damage("a.docx", text(999), "a.docx.lock")
    assert not is_damage("a.crypt.partial", NOISE, "a.crypt")


@pytest.mark.seeds(0)
def test_no_input_makes_the_judge_fail(seed):
    random = Random(seed)
    for _ in range(200):
        name = random.choice(list(MAKERS))
        data = bytearray(MAKERS[name](2000)[: random.randrange(1, 3000)])
        for _ in range(random.randrange(4)):
            data[random.randrange(len(data))] = random.choice((0, 255, random.randrange(256)))
        assert is_damage(name, bytes(data)) in (False, True)


def test_a_removed_document_is_paired_by_name_and_else_by_size():
    added = [
        (1, b"a.docx.x", 9),
        (1, b"b.enc", 9),
        (1, b"f00d", 5016),
        (1, b"README", 70),
        (2, b"d.pdf.y", 9),
    ]
    successors = Successors(Named(*one) for one in added)
    removed = [(b"a.docx", 0), (b"b.txt", 0), (b"c.txt", 5000), (b"d.pdf", 0), (b"e.txt", 5000)]
    found = [successors.take(Named(1, *one)) for one in removed]
    assert [one and one.name for one in found] == [b"a.docx.x", b"b.enc", b"f00d", b"d.pdf.y", None]
