"""Tests of what commands and gateways share: reading, replacing, sweeping."""
