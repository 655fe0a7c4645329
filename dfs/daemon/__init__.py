"""What every long-running process needs: start and stop, logs, signals, reloading, memory."""
