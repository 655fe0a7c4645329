"""Real processes on slow and failing hardware: modelled disks, and links between namespaces."""
