"""The pages that are plain HTML, from the Jinja2 templates beside this file, and their forms.

Every value is escaped. The pages need no script.
"""

import functools
from urllib.parse import parse_qsl

import jinja2

from dfs.admin.formatting import human_bytes
from dfs.gateway.web import authentication
from dfs.gateway.web.assets import PAGE_POLICY, static_url
from dfs.gateway.web.call import Call
from dfs.gateway.web.download import UNPRINTABLE
from dfs.gateway.web.errors import invalid
from dfs.net.http.connection import Response

FORM_MAX_BYTES, FIELDS_MAX = 32 << 10, 20
NEEDS_HTTPS = "Your browser keeps the login only with HTTPS. Open this page with https://."


@functools.cache
def _templates() -> jinja2.Environment:
    loader = jinja2.PackageLoader("dfs.gateway.web.pages")
    templates = jinja2.Environment(
        loader=loader, autoescape=True, auto_reload=False, trim_blocks=True, lstrip_blocks=True
    )
    templates.filters["printable"] = lambda text: UNPRINTABLE.sub("_", text)
    templates.globals["size"] = size_text
    return templates


def size_text(size_bytes: int) -> str:
    """Return a size as commands show it, with the whole unit: 1.5 GiB. dom.js has its twin."""
    text = human_bytes(size_bytes)
    return f"{text[:-1]} {text[-1]}{'iB' * (text[-1] != 'B')}"


def render(template: str, status: int = 200, **values: object) -> Response:
    """Return a page. Browsers do not store it: it may show a secret."""
    base = values.setdefault("base", "")
    values["static_url"] = lambda name: f"{base}{static_url(name)}"
    text = _templates().get_template(template).render(values)
    headers = {
        "Content-Type": "text/html; charset=utf-8",
        "Content-Security-Policy": PAGE_POLICY,
        "Cache-Control": "no-store",
    }
    return Response(status, headers, text.encode(errors="replace"))


def page_for(call: Call, template: str, status: int = 200, /, **values: object) -> Response:
    """Like `render`, with the addresses of a gateway that runs below a path."""
    return render(template, status, base=call.parts.base, **values)


def redirect(to: str, headers: dict[str, str] | None = None) -> Response:
    """Return the answer that sends a browser to another page. Our own paths lack the base."""
    return Response(303, {"Location": to, **(headers or {})})


class Form(dict[str, str]):
    """The fields of a form. One that is missing is empty."""

    def __missing__(self, name: str) -> str:
        return ""

    def typed(self, name: str, stored: object = "", **posted_with: object) -> object:
        """Return what a field shows: its text if the form with those fields was refused."""
        is_same_form = all(self[field] == str(value) for field, value in posted_with.items())
        return self[name] if self and is_same_form else stored


async def form_of(call: Call) -> Form:
    """Return what one of our own pages has posted. Raises 403 for those of other sites."""
    authentication.require_own_page(call.request, call.parts.url)
    text = (await call.data(FORM_MAX_BYTES)).decode(errors="replace")
    try:
        return Form(parse_qsl(text, max_num_fields=FIELDS_MAX))
    except ValueError:
        raise invalid("The form has too many fields.", "Load the page again.") from None
