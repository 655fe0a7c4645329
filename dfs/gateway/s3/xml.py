"""Writes and reads S3's XML documents.

Documents are made from plain values. A dict becomes the children of an element, and a list becomes
repeated elements. `None` is left out. Reading returns the same form, without namespaces. Documents
that define entities are refused.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any
from xml.etree import ElementTree
from xml.sax.saxutils import escape, quoteattr

from dfs.gateway.s3 import elements
from dfs.gateway.s3.errors import S3Error

NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"
DECLARATION = b'<?xml version="1.0" encoding="UTF-8"?>\n'
ITEMS_MAX = 200_000  # tags and attributes; 10,000 parts with checksums have 120,000
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\ufffe\uffff]")


def write(
    root: str, value: Mapping[str, Any], *, namespace: bool = True, xmlns: str = NAMESPACE
) -> bytes:
    """The document with the root element `root`."""
    attributes = f" xmlns={quoteattr(xmlns)}" if namespace else ""
    inner = "".join(_children(value))
    raw = f"<{root}{attributes}>{inner}</{root}>".encode("utf-8", "surrogateescape")
    # A name that is not valid text must not make the document invalid.
    text = raw.decode("utf-8", "replace")
    return DECLARATION + text.encode()


def _children(value: Mapping[str, Any]) -> Iterator[str]:
    for name, child in value.items():
        if name.startswith("@"):
            continue
        for one in child if isinstance(child, list) else [child]:
            if one is not None:
                yield _element(name, one)


def _element(name: str, value: Any) -> str:
    if isinstance(value, Mapping):
        given = ((n[1:], v) for n, v in value.items() if n.startswith("@"))
        attributes = "".join(f" {n}={quoteattr(str(v))}" for n, v in given)
        return f"<{name}{attributes}>{''.join(_children(value))}</{name}>"
    if isinstance(value, bool):
        value = "true" if value else "false"
    return f"<{name}>{_text(str(value))}</{name}>"


def _text(value: str) -> str:
    return _CONTROL.sub(lambda found: f"&#x{ord(found[0]):X};", escape(value))


def read(body: bytes, root: str) -> dict[str, Any]:
    """The children of the root element: text, a dict, or a list if an element is repeated.

    Raises S3Error MalformedXML, also for an element that the gateway would ignore.
    """
    if b"<!" in body or b"\0" in body:  # the second check is for UTF-16, which could hide "<!"
        raise S3Error("MalformedXML", "documents with declarations or comments are not read")
    if body.count(b"<") + body.count(b"=") > ITEMS_MAX:  # the tree takes far more than its text
        raise S3Error("MalformedXML", f"a document has {ITEMS_MAX} tags at most")
    try:
        element = ElementTree.fromstring(body)
        found = _value(element)
    except (ElementTree.ParseError, ValueError, LookupError, RecursionError) as error:
        raise S3Error("MalformedXML", f"the document cannot be read: {error}") from None
    if _name(element) != root:
        raise S3Error("MalformedXML", f"the document is {_name(element)}, expected {root}")
    elements.check(root, found)
    return found if isinstance(found, dict) else {}


def _value(element: ElementTree.Element) -> Any:
    if not len(element) and not element.attrib:
        return element.text or ""
    made: dict[str, Any] = {f"@{_plain(name)}": value for name, value in element.attrib.items()}
    found: dict[str, list[Any]] = {}
    for child in element:
        found.setdefault(_name(child), []).append(_value(child))
    made |= {name: values if len(values) > 1 else values[0] for name, values in found.items()}
    return made


def _name(element: ElementTree.Element) -> str:
    return _plain(element.tag)


def _plain(name: str) -> str:
    return name.rpartition("}")[2]


@contextmanager
def expected(what: str) -> Iterator[None]:
    """A context for work on a document. If the document has another structure, it is malformed."""
    try:
        yield
    except AttributeError, KeyError, TypeError, ValueError:
        raise S3Error("MalformedXML", f"that is no {what}") from None


def items(value: Any) -> list[Any]:
    """A value that may be missing, single or a list, as a list."""
    if value is None or value == "":
        return []
    return value if isinstance(value, list) else [value]
