"""A bucket tells the region that its creator has named, as programs compare it with their own."""

from collections.abc import Callable

import pytest

from tests.gateway.s3.conftest import Client

pytestmark = pytest.mark.mount


@pytest.mark.parametrize("region", ["eu-central-1", None])
def test_a_bucket_tells_where_it_was_made_for(
    alice: Client, new_bucket: Callable[..., str], region: str | None
) -> None:
    wanted = {"CreateBucketConfiguration": {"LocationConstraint": region}} if region else {}
    bucket = new_bucket(**wanted)
    assert alice.get_bucket_location(Bucket=bucket)["LocationConstraint"] == region
    assert alice.head_bucket(Bucket=bucket)["BucketRegion"] == (region or "us-east-1")
    alice.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    alice.create_bucket(Bucket=bucket)
    assert alice.get_bucket_location(Bucket=bucket)["LocationConstraint"] == region
