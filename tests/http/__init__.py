"""Tests of the HTTP server that both gateways use."""
