"""Chooses the URL of the team's database for a start of `fencewatch attach`: the flag's, the exported or the stored."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from psycopg.conninfo import make_conninfo

from fencewatch.workitems.features.project import environment_file
from fencewatch.workitems.features.project.attached_url import PLACE
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from fencewatch.workitems.mirror.table.connection import CannotWatch, parse_url


@dataclass(frozen=True, kw_only=True)
class TheirUrl:
    """The URL of this start, and that of the last one if fencewatch.env has it."""

    url: str = field(repr=False)
    stored: str | None = field(repr=False)
    origin: str  # a sentence on where the URL and its password come from
    needs_proof: bool  # whether the start must fail if the URL does not work now

    @classmethod
    def choose(
        cls, *, flag: str | None, exported: str | None, stored: str | None, libpq: Mapping[str, str]
    ) -> TheirUrl:
        """Take the first URL that is given, and complete it by the parameters from `libpq`'s variables.

        PGPASSWORD replaces a stored password, but as in libpq, not one in a URL that is given now. PGHOST and its like
        complete only the flag, because they may be set for another purpose on another day. Raises CannotWatch.
        """
        url = flag if flag is not None else exported or stored
        if url is None:
            raise CannotWatch(
                f"name the database of your work table: --url postgresql://role@host/shop, or set {ATTACHED}."
            )
        source = "--url" if flag is not None else ATTACHED if exported else f"{ATTACHED} in {environment_file.path()}"
        try:
            parts = parse_url(url)
        except CannotWatch as error:
            raise CannotWatch(str(error).replace("--url", source)) from None
        password = libpq.get("password")
        if flag:
            address = {**libpq, **parts}
        elif exported:
            address = {name: value for name, value in libpq.items() if name not in (*PLACE, "service")} | parts
        else:
            address = parts | ({"password": password} if password else {})
        origin = f"The URL is that of {source}"
        if password and password != parts.get("password"):
            is_used = address["password"] == password
            origin += ", with the password in PGPASSWORD" if is_used else ", whose own password overrides PGPASSWORD"
        url = url if address == parts else make_conninfo(**address)
        needs_proof = url != stored if flag else bool(stored) and place(url) != place(stored or "")
        return cls(url=url, stored=stored, origin=f"{origin}.", needs_proof=needs_proof)

    @property
    def address(self) -> dict[str, str]:
        """The URL as libpq parameters."""
        return parse_url(self.url)


def place(url: str) -> dict[str, str]:
    """Return the parameters that say where `url` leads, or none if it is malformed."""
    try:
        return {name: value for name, value in parse_url(url).items() if name in (*PLACE, "service")}
    except CannotWatch:
        return {}
