"""Makes the fixture `disks` available to the tests of leases."""

from tests.support.write_failures import disks

__all__ = ["disks"]
