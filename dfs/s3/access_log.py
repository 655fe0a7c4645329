"""The older place of `dfs.http.access_log`, for programs that import it from here."""

from dfs.http.access_log import DELAY_S as DELAY_S
from dfs.http.access_log import LINES_MAX as LINES_MAX
from dfs.http.access_log import AccessLog as AccessLog
