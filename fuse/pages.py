"""The released names of what is now `fuse._coherence.pages`."""

from fuse._coherence.pages import Pages as Pages
from fuse._coherence.ranges import Range as Range
from fuse._coherence.ranges import without as without

WAITING_MAX, REFUSED_WAIT_S = 100, 0.2  # not used any more
