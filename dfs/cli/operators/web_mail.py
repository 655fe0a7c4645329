"""`dfs web mail`: the SMTP server through which gateways send invitations and notices."""

from email.utils import parseaddr
from functools import partial
from urllib.parse import urlsplit

import click
from msgspec.structs import asdict

from dfs.cli import output
from dfs.cli.operators.accounts import managing
from dfs.cli.operators.gateways import public_url
from dfs.cli.operators.user_providers import read_secret
from dfs.cli.target import CommandSession
from dfs.errors import Code, Failure
from dfs.gateway.accounts import mail
from dfs.gateway.accounts.outbox import MailServer
from dfs.gateway.accounts.registry import Registry, refusal

SERVERS = "smtp://HOST[:PORT] with STARTTLS, smtps://…, or smtp+plain://… without TLS"


@click.group("mail")
def command() -> None:
    """Send invitations, new passwords and notices by mail."""


def _is_server(url: str) -> bool:
    try:
        where = urlsplit(url)
        return (
            where.scheme in mail.PORTS
            and bool(where.hostname)
            and where.port != 0
            and "@" not in url
        )
    except ValueError:
        return False


@command.command("set")
@managing
@click.option("--server", required=True, metavar="URL", help=f"{SERVERS}.")
@click.option("--from", "sender", required=True, metavar="ADDRESS", help="The sender of all mails.")
@click.option("--url", required=True, callback=public_url, help="The gateway's address, for links.")
@click.option("--user", default="", help="To log in there. The password comes from standard input.")
async def set_command(
    _session: CommandSession, registry: Registry, server: str, sender: str, url: str, user: str
) -> None:
    """Name the mail server."""
    if not _is_server(server):
        raise refusal(f"{server!r} is no mail server: give {SERVERS}")
    if "@" not in parseaddr(sender)[1] or not sender.isprintable() or not url:
        raise refusal(
            "give --from as an address such as files@example.org, and the gateway's --url"
        )
    wanted = MailServer(server, sender, url, user, read_secret("The password") if user else "")
    await registry.notices.outbox.settings.put("mail", lambda _: wanted)
    output.remark("`dfs web mail test ADDRESS` tries it")


@command.command("off")
@managing
async def off_command(_session: CommandSession, registry: Registry) -> None:
    """Send no more mail."""
    await registry.notices.outbox.settings.remove("mail")


@command.command("test")
@managing
@click.argument("address")
async def test_command(session: CommandSession, registry: Registry, address: str) -> None:
    """Send a mail from this machine."""
    if (server := await registry.notices.outbox.server()) is None:
        raise refusal("there is no mail server: `dfs web mail set` names one")
    text, now_s = f"Mail from {server.url} works.\n", session.env.clock.wall_ns() / 1e9
    if problem := await session.env.run_blocking(
        partial(mail.send, server, address, "A test", text, now_s)
    ):
        raise Failure(Code.UNAVAILABLE, f"the mail is not sent: {problem}")


@command.command("status")
@managing
@click.option("--json", "as_json", is_flag=True, help="As JSON.")
async def status_command(_session: CommandSession, registry: Registry, as_json: bool) -> None:
    """Show the server, and the mails that wait."""
    outbox = registry.notices.outbox
    server, letters = await outbox.server(), [one async for _, one in outbox.letters.each()]
    problems = list(dict.fromkeys(one.problem for one in letters if one.problem))
    about = asdict(server) | {"password": bool(server.password)} if server else None
    first = (
        f"{server.sender} sends through {server.server}" if server else "there is no mail server"
    )
    lines = [first, f"waiting: {output.counted(len(letters), 'mail')}", *problems]
    output.result({"server": about, "waiting": len(letters), "problems": problems}, lines, as_json)
