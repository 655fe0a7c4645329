"""The manual's page on monitoring, which tests compare with the product."""

from tests.house import ROOT

METRICS = (ROOT / "docs/reference/metrics.md").read_text()
MONITORING = (ROOT / "docs/operate/monitoring.md").read_text()
