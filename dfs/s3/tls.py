"""The older place of `dfs.http.tls`, for programs that import it from here."""

from dfs.http.tls import Certificate as Certificate
