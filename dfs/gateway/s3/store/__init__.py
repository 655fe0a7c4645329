"""Buckets, objects, versions and multipart uploads, as files of the cluster."""
