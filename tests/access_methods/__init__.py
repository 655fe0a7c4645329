"""docs/doors.md: its configurations, on the real server programs."""
