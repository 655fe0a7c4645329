"""Writes the letters of the outbox, and sends them by SMTP. One elected gateway does that.

Links have the configured address, never one from a request. A letter is tried for a day. If a
gateway dies just after sending it, it arrives twice.
"""

import logging
import smtplib
import ssl
from base64 import b64encode
from email import policy
from email.headerregistry import Address
from email.message import EmailMessage
from email.utils import formatdate, parseaddr
from functools import partial
from urllib.parse import urlsplit

import idna
from msgspec.structs import replace

from dfs.client import Client
from dfs.client.shards.isolation import has_missed, one_request
from dfs.errors import printable
from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.accounts.invitations import Invitations
from dfs.gateway.accounts.notices import Notice, Notices
from dfs.gateway.accounts.outbox import Letter, MailServer
from dfs.gateway.common.election import Turn
from dfs.gateway.common.steady_time import SteadyTime
from dfs.net.http import authorities
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

log = logging.getLogger(__name__)

PORTS = {"smtp": 587, "smtps": 465, "smtp+plain": 25}
LOOK_S, TERM_S, TIMEOUT_S = 1.0, 120.0, 15.0
AGAIN_NS, TRIED_FOR_NS = 60 * 10**9, 86_400 * 10**9
PAUSE_NS = 300 * 10**9  # between two mails of notices to one person
_AUTHENTICATED = 235


def send(server: MailServer, to: str, subject: str, text: str, now_s: float) -> str:
    """Send one mail. Blocks. Returns why that failed; "" if the server has taken it."""
    where = urlsplit(server.server)
    message = EmailMessage(policy.SMTP.clone(cte_type="7bit"))  # not every relay takes 8 bits
    host, port = where.hostname or "", where.port or PORTS[where.scheme]
    try:
        name, sender = parseaddr(server.sender)
        sender = _with_ascii_domain(sender)
        to = _with_ascii_domain(to)
        local_part, _, domain = sender.rpartition("@")
        message["From"] = Address(name, local_part, domain)
        message["To"], message["Subject"] = to, printable(subject)
        message["Date"], message["Auto-Submitted"] = formatdate(now_s), "auto-generated"
        message["Message-ID"] = f"<{now_s:.6f}@{domain}>"
        message.set_content(text)
        context = authorities.client_context()
        secured = partial(smtplib.SMTP_SSL, context=context)
        connect = secured if where.scheme == "smtps" else smtplib.SMTP
        with connect(host, port, timeout=TIMEOUT_S) as connection:
            if where.scheme == "smtp":
                connection.starttls(context=context)
            if server.user:
                _log_in(connection, server)
            connection.send_message(message, to_addrs=[to])
    except ssl.SSLCertVerificationError as error:
        return printable(f"{host}:{port}: {authorities.refusal(error)}")
    except (OSError, ValueError) as error:
        return printable(f"{host}:{port}: {getattr(error, 'strerror', None) or error}")[:300]
    return ""


def _with_ascii_domain(address: str) -> str:
    """Return the address in the form that relays without SMTPUTF8 take."""
    local_part, at, domain = address.rpartition("@")
    if domain.isascii():
        return address
    return local_part + at + idna.encode(domain, uts46=True).decode()


def _log_in(connection: smtplib.SMTP, server: MailServer) -> None:
    if (server.user + server.password).isascii():
        connection.login(server.user, server.password)
        return
    # smtplib sends only ASCII, though AUTH PLAIN is in UTF-8 (RFC 4616).
    credentials = b64encode(f"\0{server.user}\0{server.password}".encode())
    connection.ehlo_or_helo_if_needed()
    code, answer = connection.docmd("AUTH", f"PLAIN {credentials.decode()}")
    if code != _AUTHENTICATED:
        raise smtplib.SMTPAuthenticationError(code, answer)


class MailSender:
    """Empties the outbox."""

    def __init__(self, env: Env, client: Client, accounts: Accounts, notices: Notices) -> None:
        self._env, self._accounts, self._notices = env, accounts, notices
        self._client = client
        self._letters, self._turn = notices.outbox.letters, Turn.of(env, client, "mail", TERM_S)
        self.job = Periodic(env, "mail", self.send_due, lambda: LOOK_S, starts_at_once=True)

    async def send_due(self) -> None:
        time = SteadyTime(self._client)
        async for name, letter in self._letters.each():
            now_ns = self._env.clock.wall_ns()
            if letter.due_ns > now_ns or not await self._turn.take():
                continue
            later = await self._attempt(letter, now_ns)
            if later is not None and not await time.has_passed(letter.created_ns + TRIED_FOR_NS):
                await self._letters.change(name, partial(_instead, later))
            else:
                await self._letters.remove(name)
                if letter.kind == "notices" and not later and await self._unmailed(letter.uid):
                    await self._notices.outbox.add("notices", letter.uid)  # one came meanwhile

    async def _attempt(self, letter: Letter, now_ns: int) -> Letter | None:
        """Returns the letter for the next attempt; None if it is done with."""
        server = await self._notices.outbox.server()
        account = await self._accounts.active(letter.uid)
        with one_request():
            news = await self._unmailed(letter.uid) if letter.kind == "notices" else []
            if has_missed():
                return replace(letter, due_ns=now_ns + AGAIN_NS)
        if letter.kind == "notices" and news:
            due_ns = (await self._notices.of(letter.uid)).mailed_ns + PAUSE_NS
            if due_ns > now_ns:
                return replace(letter, due_ns=due_ns)
        if server and account and account.email and (news or letter.kind != "notices"):
            news = [replace(one, inode=await self._notices.inode_of(one)) for one in news]
            written = _digest(news, server) if news else await self._link(letter, account, server)
            work = partial(send, server, account.email, *written, now_ns / 1e9)
            if problem := await self._env.run_blocking(work, "mail"):
                if problem != letter.problem:
                    log.warning("%s: mail to %s waits: %s", self._env.name, account.name, problem)
                return replace(letter, due_ns=now_ns + AGAIN_NS, problem=problem)
        if news:
            mailed = partial(replace, mailed_ns=news[0].time_ns)
            await self._notices.inboxes.change(str(letter.uid), mailed)
        return None

    async def _unmailed(self, uid: int) -> list[Notice]:
        inbox = await self._notices.of(uid)
        return [one for one in inbox.notices if one.time_ns > max(inbox.seen_ns, inbox.mailed_ns)]

    async def _link(self, letter: Letter, account: Account, server: MailServer) -> tuple[str, str]:
        secret, _ = await Invitations(self._env, self._accounts).make(account.uid)
        link = f"{server.url}/invite/{secret}\n\nThe link works once, for a week."
        if letter.kind == "invitation":
            text = f"You have an account at {server.url}, with the name {account.name}."
            return "Your account for files", f"{text}\nChoose your password here:\n\n{link}\n"
        text = f"Somebody has asked for a new password for {account.name}. Choose it here:"
        return "A new password", f"{text}\n\n{link} If that was not you, ignore this mail.\n"


def _instead(new: Letter, _old: Letter) -> Letter:
    return new


def _digest(news: list[Notice], server: MailServer) -> tuple[str, str]:
    """Return subject and text. What users have written is marked as a quotation."""
    parts = (
        f"{printable(one.sentence)}.\n"
        + f"> {printable(one.text)}\n" * bool(one.text)
        + f"{server.url}/#/file/{one.inode}\n"
        for one in news
    )
    more = f", and {len(news) - 1} more" * (len(news) > 1)
    footer = f"-- \nTurn these mails off at {server.url}/account\n"
    return news[0].sentence + more, "\n".join((*parts, footer))
