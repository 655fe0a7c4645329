"""The parsers that both gateways share: forms and ranges. Also the head of an answer."""

import pytest
import trio

from dfs.gateway.web.errors import WebError
from dfs.gateway.web.multipart import FIELDS_MAX, Form
from dfs.net.http.connection import Response, head_of
from dfs.net.http.ranges import byte_range

KIND = 'Multipart/Form-Data; boundary="B"'
PART = b"--B\r\nContent-Disposition: form-data; "
FIELD = PART + b'name="folder"\r\n\r\n/a\r\n'
DATA = b"one\r\n--\r\n--Bx two\r\n"
FILE = PART + b'name="f"; filename="\xc3\xa4; \xff.txt"\r\n\r\n' + DATA + b"\r\n"
END = b"--B--\r\n"


class Body:
    def __init__(self, data, piece_bytes):
        self.pieces = [data[at : at + piece_bytes] for at in range(0, len(data), piece_bytes)]

    async def read(self):
        return self.pieces.pop(0) if self.pieces else b""


async def read(data, piece_bytes=1000, kind=KIND):
    form = Form(Body(data, piece_bytes), kind)
    fields, content = await form.begin(), b""
    while piece := await form.read(3):
        assert len(piece) <= 3
        content += piece
    return fields, content


@pytest.mark.parametrize("piece_bytes", [1, 2, 7, 1000])
def test_a_form_is_the_same_however_it_is_split(piece_bytes):
    fields = {"file_name": "\xe4; \udcff.txt", "folder": "/a"}
    assert trio.run(read, FIELD + FILE + END, piece_bytes) == (fields, DATA)


@pytest.mark.parametrize(
    ("data", "kind"),
    [
        (FIELD + END, KIND),
        (FILE, KIND),
        (FILE + FIELD + END, KIND),
        (FIELD * FIELDS_MAX + FILE + END, KIND),
        (FIELD.replace(b"/a", bytes(9000)) + FILE + END, KIND),
        (FILE + END, "multipart/form-data"),
        (FILE + END, "multipart/form-data; boundary=\u20ac"),
    ],
    ids=["no file", "truncated", "not last", "many", "long", "no boundary", "bad boundary"],
)
def test_a_bad_form_is_refused(data, kind):
    with pytest.raises(WebError, match="form cannot be read"):
        trio.run(read, data, 1000, kind)


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("bytes=2-4", (2, 5)),
        ("Bytes = 2-99", (2, 10)),
        ("bytes=2-", (2, 10)),
        ("bytes=-3", (7, 10)),
        ("bytes=-99", (0, 10)),
        ("bytes=-0", (10, 10)),
        ("bytes=12-", (12, 10)),
        *((header, None) for header in ("", "bytes=-", "bytes=4-2", "bytes=0-1,3-4", "rows=1-2")),
    ],
)
def test_ranges_of_ten_bytes(header, expected):
    assert byte_range(header, 10) == expected


@pytest.mark.parametrize(
    ("status", "length", "has_length"),
    [(200, 0, True), (404, 7, True), (200, None, False), (204, 0, False), (304, 7, False)],
)
def test_an_answer_has_its_length_if_it_can_have_a_body(status, length, has_length):
    head = head_of(Response(status), length, keeps=True)
    assert (f"\r\nContent-Length: {length}\r\n".encode() in head) == has_length
