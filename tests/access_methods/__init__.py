"""docs/use/sftp-smb-nfs.md: its configurations, on the real server programs."""
