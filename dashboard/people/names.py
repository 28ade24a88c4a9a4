"""Username lookup. The audit log and the history store only user ids."""

from collections.abc import Iterable, Mapping

from fencewatch.workitems.db.statements import fetch_all, fetch_value


def names_of(numbers: Iterable[int | None]) -> Mapping[int, str]:
    """Return usernames by user id. Deleted users are omitted."""
    wanted = list({number for number in numbers if number is not None})
    if not wanted:
        return {}
    sql = "SELECT id, username FROM fencewatch.auth_user WHERE id = ANY (%s::bigint[])"
    return dict(fetch_all(sql, [wanted], using="accounts"))


def id_of(username: str) -> int | None:
    """Return the id of the user with exactly this name, or None."""
    found: int | None = fetch_value(
        "SELECT id FROM fencewatch.auth_user WHERE username = %s", [username], using="accounts"
    )
    return found
