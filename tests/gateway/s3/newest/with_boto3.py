"""Everyday calls of boto3. It takes a bucket and a file; the rest is in the environment."""

import io
import sys
from pathlib import Path
from urllib.request import urlopen

import boto3

bucket, path = sys.argv[1:]
s3, data = boto3.client("s3"), Path(path).read_bytes()
s3.put_object(Bucket=bucket, Key="small", Body=b"small", Tagging="a=b")
s3.upload_file(path, bucket, "large")
for key in ("small", "large"):
    s3.copy({"Bucket": bucket, "Key": key}, bucket, f"copies/{key}")
s3.download_fileobj(bucket, "copies/large", back := io.BytesIO())
assert back.getvalue() == data
url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "copies/small"})
assert urlopen(url).read() == b"small"
listed = [{"Key": one["Key"]} for one in s3.list_objects_v2(Bucket=bucket)["Contents"]]
assert len(s3.delete_objects(Bucket=bucket, Delete={"Objects": listed})["Deleted"]) == 4
