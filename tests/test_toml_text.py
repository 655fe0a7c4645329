"""TOML as editors save it."""

import pytest

from dfs.config import toml_text

TEXT = '# für alle\nname = "a"\nsize = 1\n'
TABLE = {"name": "a", "size": 1}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_encodings_and_line_ends_do_not_matter(encoding: str, end: str) -> None:
    assert toml_text.parse(TEXT.replace("\n", end).encode(encoding)) == TABLE


def test_an_end_of_file_mark_is_no_content() -> None:
    assert toml_text.parse(TEXT.encode() + b"\x1a") == TABLE


@pytest.mark.parametrize(
    ("data", "about"),
    [
        ("a = 1\nname = “home”\n".encode(), "line 2, column 8): “ is a typographic quote, write"),
        ('name = "home”\n'.encode(), "line 1, column 14): ” is a typographic quote, write"),
        ("size =\N{NO-BREAK SPACE}1\n".encode(), "an invisible NO-BREAK SPACE, remove it"),
        (b"name = home # here\n", 'line 1, column 8): text and units need quotes: "home"'),
        (b"wait = 5s\n", 'text and units need quotes: "5s"'),
        (b"path = /etc/dfs/key\n", 'text and units need quotes: "/etc/dfs/key"'),
        (b"a = 1\n# f\xfcr alle\n", "line 2 has a character that is not valid UTF-8"),
        (b"```toml\na = 1\n```\n", "``` is no part of the file, remove it"),
        (b"a = 1\na = 2\n", "Cannot overwrite a value (at line 2, column 6)"),
        (b"a = " + b"[" * 5000, "brackets in brackets"),
    ],
)
def test_a_mistake_is_one_line_with_its_cause(data: bytes, about: str) -> None:
    with pytest.raises(ValueError, match=r".") as refusal:
        toml_text.parse(data)
    assert about in str(refusal.value)
    assert "\n" not in str(refusal.value)
