"""Username lookup. The audit log and the history store only user ids."""

from collections.abc import Iterable, Mapping

from django.contrib.auth import get_user_model


def names_of(numbers: Iterable[int | None]) -> Mapping[int, str]:
    """Return usernames by user id. Deleted users are omitted."""
    wanted = {number for number in numbers if number is not None}
    if not wanted:
        return {}
    found = get_user_model().objects.filter(pk__in=wanted).values_list("pk", "username")
    return {int(number): str(name) for number, name in found}
