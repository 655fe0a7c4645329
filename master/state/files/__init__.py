"""What the masters keep about inodes and names beyond the rows of the POSIX rules."""
