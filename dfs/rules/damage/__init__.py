"""Detects ransomware and other mass damage, alike for masters and sync clients."""
