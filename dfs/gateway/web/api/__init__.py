"""The REST calls below /api/v1. Each module has the `ROUTES` of one subject."""
