"""Each kind of checksum that a client may send is compared."""

from base64 import b64encode
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dfs.gateway.s3.auth import sigv4
from dfs.net.http.connection import Request
from tests.gateway.s3.requests import HOST, Bytes
from tests.gateway.s3.simulated import BUCKET, KEY, SECRET, Program, run

OF_ABC = {
    "crc32": "352441c2",
    "crc32c": "364b3fb7",
    "md5": "900150983cd24fb0d6963f7d28e17f72",
    "sha1": "a9993e364706816aba3e25717850c26c9cd0d89d",
    "sha512": "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a"
    "2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f",
    "xxhash64": "44bc2cf5ad770999",
    "xxhash3": "78af5f94892f3950",
    "xxhash128": "06b05ab6733a618578af5f94892f3950",
}


@pytest.mark.parametrize("kind", OF_ABC)
def test_a_checksum_of_other_bytes_is_refused(tmp_path: Path, kind: str) -> None:
    async def scenario(one: Program, _: Program) -> None:
        told = {f"x_amz_checksum_{kind}": b64encode(bytes.fromhex(OF_ABC[kind])).decode()}
        await one.good("PUT", "/k", b"abc", **told)
        refused = await one.ask("PUT", "/k", b"abd", **told)
        assert refused[0] == 400
        kept = await one.ask("GET", "/k", x_amz_checksum_mode="ENABLED")
        assert kept[1] == b"abc"
        assert kept[2][f"x-amz-checksum-{kind}"] == told[f"x_amz_checksum_{kind}"]

    run(tmp_path, scenario)


def test_no_body_is_taken_for_a_request_that_was_signed_without(tmp_path: Path) -> None:
    """Whoever is on the way could have put it there."""

    async def scenario(one: Program, _: Program) -> None:
        for data, status in ((b"", 200), (b"data", 400)):
            now = datetime.fromtimestamp(one.env.clock.wall_ns() / 1e9, UTC)
            at = now.strftime("%Y%m%dT%H%M%SZ")
            headers = {"host": HOST, "x-amz-date": at}
            request = Request("PUT", f"/{BUCKET}/k", headers, Bytes(data))
            scope = f"{at[:8]}/x/s3/aws4_request"
            claim = sigv4.Claim(KEY, scope, tuple(headers), "", at)
            headers["authorization"] = (
                f"{sigv4.ALGORITHM} Credential={KEY}/{scope}, SignedHeaders=host;x-amz-date,"
                f" Signature={sigv4.signature_of(request, claim, SECRET)}"
            )
            assert (await one.gateway.answer(request)).status == status

    run(tmp_path, scenario)
