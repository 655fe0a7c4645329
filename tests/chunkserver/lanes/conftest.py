"""Lanes answer only from file systems that tell what is cached."""

import pytest

from tests.support.server_lanes import skip_without_cached_reads


@pytest.fixture(autouse=True)
def needs_cached_reads(tmp_path):
    skip_without_cached_reads(tmp_path)
