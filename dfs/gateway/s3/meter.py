"""The metrics of an S3 gateway."""

from dfs.gateway.common.metrics import Meter


class GatewayMeter(Meter):
    """Counts under the names `dfs_s3_*`."""

    def __init__(self) -> None:
        super().__init__("dfs_s3")
