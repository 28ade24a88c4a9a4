"""The secrets of one-time links (links.sql), and the messages for their refusal codes."""

import hashlib
import re
import secrets

_SECRET = re.compile(r"fwl_[0-9a-f]{48}")

REFUSALS = {
    "no_such_link": "This link does not work. It was used, has expired or was revoked, or it is incomplete. Ask for a"
    " new one.",
    "not_permitted": "You are not an administrator of all these tenants.",
    "nothing_chosen": "Choose at least one role and one tenant.",
    "no_such_role": "There is no such role.",
    "no_such_team": "No job type names this producer team.",
    "ends_in_the_past": "The end date has passed. Choose a later one, or none.",
    "reason_missing": "Enter a reason of 1 to 2,000 characters.",
    "reason_names_the_item": "The reason contains an item's real id. Use its digest instead.",
    "suspended": "The database is suspended after a restore. Try again after `fencewatch restored`.",
    "no_such_user": "There is no such account, or you may not see it.",
    "other_tenants": "This account has roles in tenants that you do not administer. Ask an administrator of all of them.",
    "account_closed": "This account is closed.",
    "own_password": "This is your own account. Change your password on the Account page.",
    "no_own_password": "This account signs in elsewhere, so Fencewatch has no password for it.",
    "name_taken": "This name is taken, or looks like one that is. Choose another.",
    "own_invitation": "You cannot accept this invitation: you made it, or you could control the account that did."
    " Nobody gives themselves a role. Ask another administrator.",
    "inviter_not_linked": "You and the inviter count as one person, because one side uses single sign-on and the other"
    " has a password account that is not linked to it. Link that account on its Account page, or have it confirmed."
    " Then accept again.",
    "teams_reach_further": "This invitation includes a team, which would also count in tenants of yours that the inviter"
    " does not administer. Ask for an invitation without a team.",
    "person_missing": "Name the person whom you invite.",
    "not_independent": "You cannot confirm this account. That takes a confirmed administrator or auditor who is"
    " independent of it, and of whoever invited, reset or confirmed it.",
    "changed_meanwhile": "This account was reset after you opened the page. Check again who holds it.",
    "own_email": "You cannot change this address, because the account could be yours, or yours is not confirmed. Ask"
    " another administrator. If there is none, `fencewatch member add` in the shell names one.",
}


def new_secret() -> str:
    """Return the secret of a new link. It belongs after the `#` of the URL, which browsers send to no server."""
    return f"fwl_{secrets.token_hex(24)}"


def hash_of(text: str) -> bytes:
    """Return the stored hash of the secret in `text`, which may be a whole link."""
    found = _SECRET.search(text)
    return hashlib.sha256(found[0].encode() if found else b"").digest()
