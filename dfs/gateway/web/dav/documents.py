"""Reads and writes the XML of WebDAV. Pure. In what we write, `D:` is the namespace `DAV:`."""

import re
from http.client import responses
from xml.etree.ElementTree import Element, ParseError, TreeBuilder, XMLParser, tostring
from xml.sax.saxutils import escape, quoteattr

from dfs.gateway.web.errors import invalid

MAX_BYTES, DEPTH_MAX, ELEMENTS_MAX = 256 << 10, 32, 2000
DAV = "{DAV:}"
TYPE = {"Content-Type": "application/xml; charset=utf-8"}
DECLARATION = '<?xml version="1.0" encoding="utf-8"?>\n'
_FORBIDDEN = re.compile("[\x00-\x1f\ud800-\udfff\ufffe\uffff]")


class _Builder(TreeBuilder):
    """Refuses document types, which define entities, and large or deep trees."""

    depth = count = 0

    def doctype(self, *_: object) -> None:
        raise ParseError("it has a document type")

    def start(self, tag: str, attrs: dict[str, str], /) -> Element:
        self.depth, self.count = self.depth + 1, self.count + 1
        if self.depth > DEPTH_MAX or self.count > ELEMENTS_MAX:
            raise ParseError(f"it has over {DEPTH_MAX} levels or {ELEMENTS_MAX} elements")
        return super().start(tag, attrs)

    def end(self, tag: str, /) -> Element:
        self.depth -= 1
        return super().end(tag)


def parsed(data: bytes, top: str) -> Element:
    """Return the top element, which has that name in `DAV:`. Raises 400."""
    parser = XMLParser(target=_Builder())
    try:
        for start in range(0, len(data), 256):  # so that a refusal stops the parser at once
            parser.feed(data[start : start + 256])
        element: Element = parser.close()
    except (ParseError, ValueError, LookupError) as error:
        raise invalid(f"The XML is refused: {error}.", "See RFC 4918.") from None
    if element.tag != DAV + top:
        raise invalid(f"The XML is no {top}.", "See RFC 4918.")
    return element


def written(element: Element) -> str:
    """Return an element with its own declarations of namespaces."""
    element.tail = None
    return tostring(element, encoding="unicode").replace("\r", "&#13;")


def text(value: str) -> str:
    """Return text as XML can have it."""
    return escape(_FORBIDDEN.sub("\ufffd", value))


def tagged(name: str, content: str = "") -> str:
    """Return an element whose name is `{namespace}local`, around XML."""
    namespace, _, local = name.removeprefix("{").rpartition("}")
    if namespace == "DAV:":
        return f"<D:{local}>{content}</D:{local}>" if content else f"<D:{local}/>"
    return f"<{local} xmlns={quoteattr(namespace)}>{content}</{local}>"


def response(href: str, by_status: dict[int, list[str]]) -> str:
    """Return the part of a multistatus for one resource."""
    parts = (
        f"<D:propstat><D:prop>{''.join(properties)}</D:prop>"
        f"<D:status>HTTP/1.1 {status} {responses[status]}</D:status></D:propstat>"
        for status, properties in by_status.items()
        if properties or (status == 200 and not any(by_status.values()))
    )
    return f"<D:response><D:href>{href}</D:href>{''.join(parts)}</D:response>\n"


def opening(top: str) -> str:
    return f'{DECLARATION}<D:{top} xmlns:D="DAV:">'


def whole(top: str, content: str) -> bytes:
    return f"{opening(top)}{content}</D:{top}>\n".encode()
