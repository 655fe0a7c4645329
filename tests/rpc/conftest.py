"""The fixture that runs an RPC test in both worlds, and the compiled probe of lanes."""

import pytest

from tests.rpc.probe_build import build_probe
from tests.rpc.stage import Stage, real_stage, simulated_stage


@pytest.fixture(params=["real", "simulated"])
def stage(request: pytest.FixtureRequest) -> Stage:
    return real_stage() if request.param == "real" else simulated_stage()


@pytest.fixture(scope="session")
def probe(tmp_path_factory):
    return build_probe(tmp_path_factory.mktemp("probe"))
