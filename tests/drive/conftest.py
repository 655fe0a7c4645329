"""Fixtures for tests with a real gateway and two people."""

from tests.drive.colleagues import home, laptop, office, plans  # noqa: F401
