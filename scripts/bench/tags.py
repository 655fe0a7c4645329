#!/usr/bin/env python3
"""A query by tag, beside listing the bucket through S3, on a local cluster. Needs root.

    tags.py [--objects 100000] [--work DIR]

The objects are empty, and are made through a mount with S3's record, which is quicker than PUT. The
hits of each query are spread over the whole bucket, and the web gateway has seen none of them
before. Listings and queries take turns. The listing's client does not even parse the XML.
"""

import argparse
import json
import os
import re
import signal
import statistics
import sys
import time
from pathlib import Path
from urllib.parse import quote, urlsplit

from directory import local
from office import Cluster, cluster, timed
from s3 import BUCKET, Server
from table import markdown, shown
from web import WebDav

from dfs.files.encrypted import RECORD
from dfs.gateway.s3.store.record import Record

IN_A_FOLDER = 1000
ONE_IN = (10_000, 1000, 100)  # of the objects have each value of a tag
RUNS = 5


def fill(bucket: Path, objects: int) -> None:
    for number in range(objects):
        folder = bucket / f"{number // IN_A_FOLDER:04}"
        if number % IN_A_FOLDER == 0:
            folder.mkdir()
        os.mknod(path := folder / f"{number:07}", 0o644)
        tags = {f"of-{share}": str(number % share) for share in ONE_IN}
        os.setxattr(path, RECORD, Record(tags=tags).encode())


def wait_for_index(on: Cluster, objects: int) -> None:
    while True:
        time.sleep(10)
        reports = json.loads(on.dfs("search", "status", "--json"))
        if any(one["documents"] > objects and not one["waiting"] for one in reports):
            return


def s3_of(on: Cluster) -> Server:
    processes = json.loads(local(on.work / "root", "status", "--json"))["processes"]
    gateway = next(one for one in processes if one["role"] == "s3")
    key = json.loads(on.dfs("s3", "key", "create", "--uid", "0", "--json"))
    return Server(gateway["address"], key["access_key"], key["secret_key"], gateway["pid"])


def list_all(s3: Server, objects: int) -> None:
    count, more = 0, ""
    while True:
        page = s3.do("GET", f"/{BUCKET}?list-type=2{more}")
        count += page.count(b"<Key>")
        if (token := re.search(rb"<NextContinuationToken>([^<]+)", page)) is None:
            break
        more = f"&continuation-token={quote(token[1], safe='')}"
    assert count == objects, count


def find_all(on: Cluster, query: str, expected: range) -> None:
    gateway = WebDav(urlsplit(on.url).netloc, token=on.token)
    found, cursor = list[int](), ""
    while cursor is not None:
        page = json.loads(gateway.whole("GET", f"/api/v1/find?{query}&limit=1000&cursor={cursor}"))
        found += (int(one["file_name"]) for one in page["files"])
        cursor = page["next_cursor"]
    assert sorted(found) == list(expected), query


def measure(on: Cluster, objects: int) -> dict[str, list[float]]:
    """Return the seconds of each run. The listing comes first."""
    os.setpriority(os.PRIO_PROCESS, on.pid("search"), 0)  # or a busy machine starves the indexing
    s3 = s3_of(on)
    s3.do("PUT", f"/{BUCKET}")
    (bucket := on.work / "mnt/s3" / BUCKET).chmod(0o755)
    under = bucket.stat().st_ino
    print(f"made in {timed(fill, bucket, objects):.0f} s", file=sys.stderr)
    print(f"indexed after {timed(wait_for_index, on, objects):.0f} s more", file=sys.stderr)
    assert b"<Key>of-100</Key>" in s3.do("GET", f"/{BUCKET}/0000/0000000?tagging")
    times = dict[str, list[float]]()
    for run in range(RUNS):
        times.setdefault(f"list {objects:,} objects", []).append(timed(list_all, s3, objects))
        for value, share in enumerate(ONE_IN, run * len(ONE_IN)):
            expected = range(value, objects, share)
            took_s = timed(find_all, on, f"under={under}&tag=of-{share}={value}", expected)
            times.setdefault(f"find {len(expected):,} by tag", []).append(took_s)
    return times


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--objects", type=int, default=100_000)
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with cluster(chosen.work, "--s3", "--masters", "1") as running:
        times = measure(running, chosen.objects)
    listing_s = statistics.median(next(iter(times.values())))
    rows = [["", "median, ms", "least", "most", "of the listing"], ["---", *["---:"] * 4]]
    for line, runs in times.items():
        median_s = statistics.median(runs)
        figures = (shown(1000 * one) for one in (median_s, min(runs), max(runs)))
        rows.append([line, *figures, f"{median_s / listing_s:.1%}"])
    print(markdown(rows))


if __name__ == "__main__":
    main()
