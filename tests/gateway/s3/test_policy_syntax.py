"""A policy that is no JSON is refused with the place of the mistake."""

from pathlib import Path

from tests.files.access_methods import S3
from tests.gateway.web.site import Site, on_site

WRONG = {
    b'{\n "Statement": [\n  {"Sid": "a"},\n\n ]\n}': b"line 3, column 15: remove the comma",
    b'{\n "Version": "2012-10-17",\n}': b"line 2, column 25: remove the comma before }",
    b'{"a": ",]"\n "b": 1}': b"line 2, column 2: Expecting",
    b"\xff": b"must be valid JSON",
}


def test_the_refusal_names_the_line(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        s3 = await S3.at(site)
        for policy, told in WRONG.items():
            answer = await s3.begin("PUT", "/box?policy", policy)
            assert (answer.status, b"MalformedPolicy" in answer.body) == (400, True)
            assert told in answer.body

    on_site(tmp_path, work)
