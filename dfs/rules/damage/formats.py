"""Tells from a sample of a file whether a program could have meant to write it so. Pure.

Compressed data looks random, so a file of a known format is judged by its structure, as far as
that is cheap. Any other file must have no stretch of random bytes. The work for one file is
bounded by the sample and by `INFLATED_MAX_BYTES`.
"""

import re
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Literal, NamedTuple

HEAD_BYTES, PART_BYTES = 128 << 10, 16 << 10  # that are read at the start, and further on
INFLATED_MAX_BYTES = 2 << 20
INFLATION_MAX = 20  # times the bytes that are read
JUDGED_MIN_BYTES = 64
_WINDOW_BYTES = 256
# Random bytes have about 57 different values among 64, and 162 among 256. Text has under 100.
_RANDOM_AMONG_64, _RANDOM_IN_WINDOW = 50, 140
_EVEN_MIN_BYTES, _CHI_SQUARED_MAX = 512, 400  # random bytes give about 255, give or take 23
_CONTROLS = bytes(range(1, 7)) + bytes(range(14, 27)) + bytes(range(28, 32))  # no text has many
_NO_CONTROLS = bytes(sorted(set(range(256)) - set(_CONTROLS)))
_BASE64 = re.compile(rb"[A-Za-z0-9+/_=\r\n-]{256,}")


class Sample(NamedTuple):
    """The bytes at `ranges(size_bytes)`. A small file is whole in `head`."""

    size_bytes: int
    head: bytes
    middle: bytes = b""
    tail: bytes = b""

    @property
    def end(self) -> bytes:
        return self.tail or self.head


def ranges(size_bytes: int) -> Sequence[tuple[int, int]]:
    """Return offset and length of the parts of a sample."""
    if size_bytes <= HEAD_BYTES + 2 * PART_BYTES:
        return [(0, size_bytes)]
    middle = size_bytes // 2 // PART_BYTES * PART_BYTES
    return [(0, HEAD_BYTES), (middle, PART_BYTES), (size_bytes - PART_BYTES, PART_BYTES)]


def is_noise(data: bytes) -> bool:
    """Whether the first bytes are random, or wiped."""
    head = bytes(data[:JUDGED_MIN_BYTES])
    if len(head) < JUDGED_MIN_BYTES:
        return False
    values = set(head)
    return values in ({0}, {0xFF}) or (len(values) >= _RANDOM_AMONG_64 and not head.isascii())


def has_known_format(head: bytes) -> bool:
    return bool(_UNCHECKED.match(head)) or any(one.match(head) for one, _ in _CHECKED)


def is_destroyed(sample: Sample, *, expects: Literal["text", "document", "anything"]) -> bool:
    """Whether it is encrypted or wiped, wholly or in parts, or lacks the end of its format.

    If it may be `anything`, such as a table of numbers, its bytes must be evenly distributed.
    """
    head = sample.head
    if len(head) < JUDGED_MIN_BYTES:
        return False
    if _ENCRYPTED.match(head):
        return True
    for signature, is_broken in _CHECKED:
        if signature.match(head):
            return is_broken(sample)
    if _UNCHECKED.match(head):
        return False
    if _is_base64(head):
        return True
    if expects == "anything" and len(head) >= _EVEN_MIN_BYTES:
        windows = head[:_EVEN_MIN_BYTES], head[:4096], head[1024:5120]
        is_wiped = is_noise(head) and head.count(head[0]) == len(head)
        return is_wiped or any(map(_is_even, windows))
    parts = head, sample.middle, sample.tail
    if is_noise(head) or any(map(_has_random_window, parts)):
        return True
    return expects == "text" and any(map(_has_many_controls, parts))


def _is_even(data: bytes) -> bool:
    """Pearson's chi-squared test."""
    if len(data) < _EVEN_MIN_BYTES:
        return False
    squares = sum(count * count for count in Counter(data).values())
    return squares * 256 / len(data) - len(data) < _CHI_SQUARED_MAX


def _has_random_window(data: bytes) -> bool:
    if data.isascii():
        return False
    starts = range(0, len(data), _WINDOW_BYTES)
    return any(len(set(data[at : at + _WINDOW_BYTES])) >= _RANDOM_IN_WINDOW for at in starts)


def _has_many_controls(data: bytes) -> bool:
    return len(set(data.translate(None, _NO_CONTROLS))) > len(_CONTROLS) * 2 // 3


def _is_base64(head: bytes) -> bool:
    """Hexadecimal digits, sequences of genes and lists of numbers have fewer letters."""
    start = head[:PART_BYTES]
    is_dense = start.count(b"\n") * 60 <= len(start)
    return bool(_BASE64.fullmatch(start)) and is_dense and len(set(start[:1024])) >= 60


class _Inflater:
    """Inflates the streams of one file, until its budget is spent."""

    def __init__(self, stored_bytes: int) -> None:
        self._left_bytes = min(INFLATED_MAX_BYTES, INFLATION_MAX * stored_bytes)

    def inflate(self, data: memoryview, window_bits: int) -> tuple[bytes, int] | None:
        """Return a whole stream and its stored length, else None. Raises zlib.error."""
        if self._left_bytes <= 0:
            return None
        stream = zlib.decompressobj(window_bits)
        plain = stream.decompress(data, self._left_bytes)
        self._left_bytes -= max(len(plain), 4096)
        return (plain, len(data) - len(stream.unused_data)) if stream.eof else None


_ZIP_ENTRY = struct.Struct("<4s2xHH4xII4xHH")
_ZIP_NEXT = re.compile(rb"PK(\x01\x02|\x03\x04|\x05\x06|\x06\x06)")
_HAS_PASSWORD, _HAS_DESCRIPTOR, _STORED, _DEFLATED = 1, 8, 0, 8


def _is_broken_zip(sample: Sample) -> bool:
    try:
        return b"PK\x05\x06" not in sample.end or not all(_zip_entries(sample.head))
    except zlib.error:
        return True


def _zip_entries(head: bytes) -> Iterator[bool]:
    """Yield whether each entry is sound, as far as the head has them whole."""
    at, inflater, view = 0, _Inflater(len(head)), memoryview(head)
    while head.startswith(b"PK\x03\x04", at) and at + _ZIP_ENTRY.size <= len(head):
        _, flags, method, crc, stored_bytes, *lengths = _ZIP_ENTRY.unpack_from(head, at)
        at += _ZIP_ENTRY.size + sum(lengths)
        yield not flags & _HAS_PASSWORD
        if method == _DEFLATED and (found := inflater.inflate(view[at:], -zlib.MAX_WBITS)):
            plain, stored_bytes = found
        elif method == _STORED and not flags & _HAS_DESCRIPTOR and at + stored_bytes <= len(head):
            plain = head[at : at + stored_bytes]
        else:
            return
        at += stored_bytes
        following = _ZIP_NEXT.search(head, at, at + 32)
        if following is None:
            yield at + 32 > len(head)
            return
        own = struct.pack("<I", zlib.crc32(plain))
        yield (
            own in head[at : following.start()]
            if flags & _HAS_DESCRIPTOR
            else crc == zlib.crc32(plain)
        )
        at = following.start()


_PDF_STREAM = re.compile(rb"(?<!end)stream\r?\n(?=\x78[\x01\x5e\x9c\xda])")
_PDF_DATA = re.compile(rb"(?<!end)stream[\r\n].*?(endstream|\Z)", re.DOTALL)


def _is_broken_pdf(sample: Sample) -> bool:
    inflater = _Inflater(len(sample.head))
    try:
        for part in (sample.head, sample.middle, sample.tail):
            for stream in _PDF_STREAM.finditer(part):
                inflater.inflate(memoryview(part)[stream.end() :], zlib.MAX_WBITS)
    except zlib.error:
        return True
    structure = _PDF_DATA.sub(b"", sample.head)
    return b"%%EOF" not in sample.end[-2048:] or _has_random_window(structure)


def _is_broken_png(sample: Sample) -> bool:
    head, at = sample.head, 8
    while (end := at + 12 + int.from_bytes(head[at : at + 4])) <= len(head):
        if zlib.crc32(head[at + 4 : end - 4]) != int.from_bytes(head[end - 4 : end]):
            return True
        if head.startswith(b"IEND", at + 4):
            return False
        at = end
    has_no_type = at + 8 <= len(head) and not head[at + 4 : at + 8].isalpha()
    return has_no_type or b"IEND" not in sample.end


_JPEG_MARKER = re.compile(rb"\xff[^\x00\xd0-\xd7\xff]")
_START_OF_SCAN, _END_OF_IMAGE = 0xDA, 0xD9
_STRAY_MARKERS_MIN = 10  # random bytes have one in 256


def _is_broken_jpeg(sample: Sample) -> bool:
    """Within its compressed data, JPEG follows each 0xFF by a zero. Phones append other data."""
    head, at, is_in_scan = sample.head, 2, False
    while marker := _JPEG_MARKER.search(head, at):
        kind, is_adjacent = head[marker.end() - 1], not head[at : marker.start()].strip(b"\0\xff")
        if kind < 0xC0 or not (is_in_scan or is_adjacent):
            return True
        if kind == _END_OF_IMAGE:
            return False
        is_in_scan = kind == _START_OF_SCAN
        at = marker.end() + int.from_bytes(head[marker.end() : marker.end() + 2])
    if not sample.tail:
        return True  # the whole file has no end
    is_plain = is_in_scan and sample.tail.endswith(b"\xff\xd9") and b"MPF\0" not in head
    return is_plain and len(_JPEG_MARKER.findall(sample.middle)) >= _STRAY_MARKERS_MIN


def _is_encrypted_7z(sample: Sample) -> bool:
    return b"\x06\xf1\x07\x01" in sample.end[-1024:]  # the id of its AES coder


def _any_of(*signatures: bytes) -> re.Pattern[bytes]:
    return re.compile(b"|".join(signatures), re.DOTALL)


_ENCRYPTED = _any_of(b"Salted__", b"age-encryption.org/", b"-----BEGIN (PGP MESSAGE|AGE ENC)")
_CHECKED: tuple[tuple[re.Pattern[bytes], Callable[[Sample], bool]], ...] = (
    (_any_of(rb"PK\x03\x04"), _is_broken_zip),
    (_any_of(rb".{0,64}%PDF-"), _is_broken_pdf),
    (_any_of(rb"\x89PNG\r\n\x1a\n"), _is_broken_png),
    (_any_of(rb"\xff\xd8\xff"), _is_broken_jpeg),
    (_any_of(rb"7z\xbc\xaf\x27\x1c"), _is_encrypted_7z),
)
_UNCHECKED = _any_of(
    # compressed files and archives
    *(rb"\x1f[\x8b\x9d]", rb"BZh\d", rb"\xfd7zXZ\0", rb"\x28\xb5\x2f\xfd", rb"\x04\x22\x4d\x18"),
    *(rb"\x5d\0\0", b"LZIP", rb"\x89LZO", rb"\x78[\x01\x5e\x9c\xda]", b"Rar!", b"MSCF", b"PK"),
    *(b".{257}ustar", b"!<arch>", b"hsqs", rb"\xff\x06\0\0sNaPpY"),
    # pictures, sound and films
    *(b"GIF8", b"RIF[FX]", b"RF64", b"FORM", rb"II[*+RU]", rb"MM\0[*+]", b"8BPS", b"BM", b"qoif"),
    *(
        rb"\xff\x0a",
        rb"\0\0\0\x0c(JXL|jP )",
        rb"\xff\x4f\xff\x51",
        rb"\x76\x2f\x31\x01",
        rb"P[4-7]\s",
    ),
    *(b"....(ftyp|moov|mdat|wide|free)", rb"\x1a\x45\xdf\xa3", b"OggS", b"fLaC", b"ID3", b"wvpk"),
    *(
        rb"\xff[\xe2\xe3\xf1-\xf3\xf9-\xfb]",
        b"MAC ",
        rb"\x30\x26\xb2\x75",
        b"FLV",
        rb"\0\0\x01[\xb3\xba]",
    ),
    *(
        b"G.{187}G",
        b"....G.{191}G",
        b"gimp xcf",
        b"AT&T",
        rb"\0\0\1\0",
        b"FUJIFILM",
        b"wOF[F2]",
        b"caff",
    ),
    # documents, tables and programs
    *(rb"\xd0\xcf\x11\xe0", b"AC10", b"%!", b"PAR1", b"ORC", b"ARROW1", rb"Obj\x01", rb"\x89HDF"),
    *(
        rb"\x93NUMPY",
        b"SQLite format",
        b"PGDMP",
        rb"\x7fELF",
        b"MZ",
        rb"\xca\xfe\xba\xbe",
        rb"\0asm",
    ),
    *(rb"..\r\n[\0-\3]\0\0\0", rb"\x80[\x02-\x05]"),  # Python's bytecode and pickles
    *(rb"\xff\xfe", rb"\xfe\xff"),  # text in UTF-16
    rb"\0\2",  # the files of an encrypted folder
)
