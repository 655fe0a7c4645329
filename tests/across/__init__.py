"""The model test across features."""

import pytest

pytest.register_assert_rewrite("tests.across.model")
