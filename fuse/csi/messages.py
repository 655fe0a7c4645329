"""The messages of the Container Storage Interface 1.x, with the fields that this driver uses.

Messages of the same form share a class. The numbers are those of the specification.
"""

from dataclasses import dataclass, field
from typing import Annotated

READ_ONLY_MODES, ONE_POD_MODE, MODES = (2, 3), 6, range(1, 8)  # of access
ONE_NODE_WRITER_MODES, MANY_WRITERS_MODE = (1, 6, 7), 5
BYTES, INODES = 1, 2  # units of usage


@dataclass(frozen=True)
class Empty:
    """A message without fields that matter here."""


@dataclass(frozen=True)
class Number:
    """A wrapped integer, boolean or enumeration."""

    value: Annotated[int, 1] = 0


@dataclass(frozen=True)
class Timestamp:
    seconds: Annotated[int, 1] = 0
    nanos: Annotated[int, 2] = 0


@dataclass(frozen=True)
class PluginInfo:
    name: Annotated[str, 1] = ""
    vendor_version: Annotated[str, 2] = ""


@dataclass(frozen=True)
class Capability:
    """For the plugin `kind` is a service. Controllers and nodes have only that field."""

    kind: Annotated[Number | None, 1] = None
    volume_expansion: Annotated[Number | None, 2] = None


@dataclass(frozen=True)
class Capabilities:
    capabilities: Annotated[tuple[Capability, ...], 1] = ()


@dataclass(frozen=True)
class Probed:
    ready: Annotated[Number | None, 1] = None


@dataclass(frozen=True)
class MountAccess:
    fs_type: Annotated[str, 1] = ""
    mount_flags: Annotated[tuple[str, ...], 2] = ()


@dataclass(frozen=True)
class VolumeCapability:
    block: Annotated[Empty | None, 1] = None
    mount: Annotated[MountAccess | None, 2] = None
    access_mode: Annotated[Number | None, 3] = None


@dataclass(frozen=True)
class CapacityRange:
    required_bytes: Annotated[int, 1] = 0
    limit_bytes: Annotated[int, 2] = 0


@dataclass(frozen=True)
class ById:
    """A request or a source that only names a volume or a snapshot."""

    id: Annotated[str, 1] = ""


@dataclass(frozen=True)
class ContentSource:
    snapshot: Annotated[ById | None, 1] = None
    volume: Annotated[ById | None, 2] = None


@dataclass(frozen=True)
class Volume:
    capacity_bytes: Annotated[int, 1] = 0
    volume_id: Annotated[str, 2] = ""
    content_source: Annotated[ContentSource | None, 4] = None
    volume_context: Annotated[dict[str, str], 3] = field(default_factory=dict)


@dataclass(frozen=True)
class OneVolume:
    volume: Annotated[Volume | None, 1] = None


@dataclass(frozen=True)
class CreateVolume:
    name: Annotated[str, 1] = ""
    capacity_range: Annotated[CapacityRange | None, 2] = None
    volume_capabilities: Annotated[tuple[VolumeCapability, ...], 3] = ()
    parameters: Annotated[dict[str, str], 4] = field(default_factory=dict)
    content_source: Annotated[ContentSource | None, 6] = None
    mutable_parameters: Annotated[dict[str, str], 8] = field(default_factory=dict)


@dataclass(frozen=True)
class Validate:
    volume_id: Annotated[str, 1] = ""
    volume_context: Annotated[dict[str, str], 2] = field(default_factory=dict)
    volume_capabilities: Annotated[tuple[VolumeCapability, ...], 3] = ()
    parameters: Annotated[dict[str, str], 4] = field(default_factory=dict)


@dataclass(frozen=True)
class Confirmed:
    volume_context: Annotated[dict[str, str], 1] = field(default_factory=dict)
    volume_capabilities: Annotated[tuple[VolumeCapability, ...], 2] = ()
    parameters: Annotated[dict[str, str], 3] = field(default_factory=dict)


@dataclass(frozen=True)
class Validated:
    confirmed: Annotated[Confirmed | None, 1] = None
    message: Annotated[str, 2] = ""


@dataclass(frozen=True)
class ListAll:
    """The last two fields are only for snapshots."""

    max_entries: Annotated[int, 1] = 0
    starting_token: Annotated[str, 2] = ""
    source_volume_id: Annotated[str, 3] = ""
    snapshot_id: Annotated[str, 4] = ""


@dataclass(frozen=True)
class Volumes:
    entries: Annotated[tuple[OneVolume, ...], 1] = ()
    next_token: Annotated[str, 2] = ""


@dataclass(frozen=True)
class GetCapacity:
    volume_capabilities: Annotated[tuple[VolumeCapability, ...], 1] = ()


@dataclass(frozen=True)
class Expand:
    volume_id: Annotated[str, 1] = ""
    capacity_range: Annotated[CapacityRange | None, 2] = None


@dataclass(frozen=True)
class CreateSnapshot:
    source_volume_id: Annotated[str, 1] = ""
    name: Annotated[str, 2] = ""
    parameters: Annotated[dict[str, str], 4] = field(default_factory=dict)


@dataclass(frozen=True)
class Snapshot:
    size_bytes: Annotated[int, 1] = 0
    snapshot_id: Annotated[str, 2] = ""
    source_volume_id: Annotated[str, 3] = ""
    creation_time: Annotated[Timestamp | None, 4] = None
    ready_to_use: Annotated[bool, 5] = False


@dataclass(frozen=True)
class OneSnapshot:
    snapshot: Annotated[Snapshot | None, 1] = None


@dataclass(frozen=True)
class Snapshots:
    entries: Annotated[tuple[OneSnapshot, ...], 1] = ()
    next_token: Annotated[str, 2] = ""


@dataclass(frozen=True)
class Stage:
    volume_id: Annotated[str, 1] = ""
    staging_target_path: Annotated[str, 3] = ""
    volume_capability: Annotated[VolumeCapability | None, 4] = None
    volume_context: Annotated[dict[str, str], 6] = field(default_factory=dict)


@dataclass(frozen=True)
class Publish:
    volume_id: Annotated[str, 1] = ""
    staging_target_path: Annotated[str, 3] = ""
    target_path: Annotated[str, 4] = ""
    volume_capability: Annotated[VolumeCapability | None, 5] = None
    readonly: Annotated[bool, 6] = False
    volume_context: Annotated[dict[str, str], 8] = field(default_factory=dict)


@dataclass(frozen=True)
class AtPath:
    """The request to unstage, to unpublish, or for statistics."""

    volume_id: Annotated[str, 1] = ""
    path: Annotated[str, 2] = ""


@dataclass(frozen=True)
class Usage:
    available: Annotated[int, 1] = 0
    total: Annotated[int, 2] = 0
    used: Annotated[int, 3] = 0
    unit: Annotated[int, 4] = 0


@dataclass(frozen=True)
class Stats:
    usage: Annotated[tuple[Usage, ...], 1] = ()


@dataclass(frozen=True)
class Registration:
    """What the kubelet asks of a socket in its `plugins_registry`."""

    type: Annotated[str, 1] = ""
    name: Annotated[str, 2] = ""
    supported_versions: Annotated[tuple[str, ...], 4] = ()


@dataclass(frozen=True)
class Registered:
    is_registered: Annotated[bool, 1] = False
    error: Annotated[str, 2] = ""
