"""Many mounts are one file system: programs share files, and their recorded calls are checked."""
