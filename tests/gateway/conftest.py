"""Makes the simulated clusters of this folder small."""

import pytest


@pytest.fixture(autouse=True)
def _one_chunkserver(monkeypatch: pytest.MonkeyPatch) -> None:
    """Gateways know nothing of replicas, and two more servers double a short test's cost."""
    monkeypatch.setattr("tests.gateway.web.site.CHUNKSERVERS", 1)
