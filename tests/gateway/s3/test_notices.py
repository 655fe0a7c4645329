"""Webhooks are told what S3 requests change, and again if they do not listen."""

import hashlib
import hmac
import json
import queue
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from dfs.gateway.s3 import xml
from dfs.gateway.s3.store.events import ARN, message
from dfs.gateway.s3.store.notifications import SIGNATURE, Webhook
from tests.gateway.s3.conftest import Client, Site, refused
from tests.gateway.s3.simulated import Program, run

SECRET = "shared"
PATIENCE_S = 60


class Listener:
    """Somebody's server, which refuses the first event and takes the others."""

    def __init__(self) -> None:
        self.taken: queue.Queue[dict[str, Any]] = queue.Queue()
        self.refused = 0
        listener = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                digest = hmac.new(SECRET.encode(), body, hashlib.sha256).hexdigest()
                assert self.headers[SIGNATURE] == f"sha256={digest}"
                is_first = not listener.refused
                listener.refused += is_first
                self.send_response(500 if is_first else 200)
                self.end_headers()
                if not is_first:
                    listener.taken.put(json.loads(body)["Records"][0])

            def log_message(self, *_: object) -> None:
                """The tests' output is not a log."""

        self._server = HTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}/"
        self._thread = threading.Thread(target=self._server.serve_forever)
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


@pytest.fixture
def listener() -> Iterator[Listener]:
    made = Listener()
    try:
        yield made
    finally:
        made.close()


def test_a_key_that_is_no_text_is_told_as_it_is(tmp_path: Path) -> None:
    rule = {"Queue": f"{ARN}hook", "Event": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    configuration = xml.write("NotificationConfiguration", {"QueueConfiguration": rule})

    async def scenario(one: Program, _: Program) -> None:
        notices = one.gateway.parts.notices
        await notices.webhooks.add("hook", Webhook("http://127.0.0.1:1/", SECRET))
        await one.good("PUT", "?notification", configuration)
        await one.good("PUT", "/a%FF%20b", b"data")
        await one.good("DELETE", "/a%FF%20b")
        for id_ in await notices.events.names():
            event = await notices.events.read(id_)
            assert event is not None
            [told] = json.loads(message(event, "rule", id_))["Records"]
            assert told["s3"]["object"]["key"] == "a%FF+b"
        assert len(await notices.events.names()) == 2

    run(tmp_path, scenario)


@pytest.mark.mount
def test_changes_are_told_at_least_once(
    site: Site, alice: Client, bucket: str, listener: Listener
) -> None:
    rule = {
        "QueueArn": "arn:dfs:webhook:::tests",
        "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:Delete"],
        "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": "in/"}]}},
    }
    about = {"Bucket": bucket, "NotificationConfiguration": {"QueueConfigurations": [rule]}}
    configure = alice.put_bucket_notification_configuration
    assert refused(configure, **about) == (400, "InvalidArgument")  # nobody knows the webhook
    site.dfs("s3", "webhook", "add", "tests", listener.url, "--secret", SECRET)
    configure(**about)
    told = alice.get_bucket_notification_configuration(Bucket=bucket)
    assert told["QueueConfigurations"][0]["QueueArn"] == rule["QueueArn"]
    alice.put_object(Bucket=bucket, Key="out/k", Body=b"x")
    alice.put_object(Bucket=bucket, Key="in/a b", Body=b"abc")
    refused(alice.put_object, Bucket=bucket, Key="in/a b", Body=b"", IfNoneMatch="*")
    alice.copy_object(Bucket=bucket, Key="in/c", CopySource=f"{bucket}/out/k")
    alice.delete_object(Bucket=bucket, Key="in/none")
    alice.delete_object(Bucket=bucket, Key="in/c")
    due = {
        ("ObjectCreated:Put", "in/a+b"),
        ("ObjectCreated:Copy", "in/c"),
        ("ObjectRemoved:Delete", "in/c"),
    }
    found = dict[tuple[str, str], dict[str, Any]]()
    while found.keys() < due:  # who is slow to answer may be told twice
        one = listener.taken.get(timeout=PATIENCE_S)
        found[one["eventName"], one["s3"]["object"]["key"]] = one
    assert found.keys() == due
    put = found["ObjectCreated:Put", "in/a+b"]
    assert put["s3"]["object"]["size"] == 3
    assert put["userIdentity"]["principalId"] == "alice"
    rows = json.loads(site.dfs("s3", "webhook", "list", "--json"))
    assert rows == [{"name": "tests", "url": listener.url, "waiting": rows[0]["waiting"]}]
    site.dfs("s3", "webhook", "remove", "tests")
