"""What a mount costs that nobody uses."""

import time

from processes import mount_point, processor_s, serving

from workloads.place import Place, Results, Sizes


def idle(place: Place, sizes: Sizes) -> Results:
    """Processor time of the process that serves the mount; none is found for a local directory."""
    process = serving(mount_point(place.here))
    if process is None:
        return {}
    before_s = processor_s(process)
    time.sleep(sizes.idle_s)
    used = (processor_s(process) - before_s) / sizes.idle_s
    return {"idle mount, % of a core": 100 * used}
