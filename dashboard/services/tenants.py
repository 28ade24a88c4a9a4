"""The tenant that a user names, among those that the user sees on any shard."""

import re

from fencewatch.dashboard.services.caller import Caller
from fencewatch.workitems.db.tenant_names import TenantNames
from fencewatch.workitems.queries.common.filter_row import DIGEST


def tenant_named(caller: Caller, name: str) -> bytes:
    """Return the digest of the user's tenant with this label or digest. Raise NoSuchTenant unless there is just one."""
    parts = caller.query_each(lambda person: person.tenant_names).values()
    return TenantNames(
        labels={digest: label for part in parts for digest, label in part.labels.items()},
        labelled_by_id={digest for part in parts for digest in part.labelled_by_id},
    ).resolve(name)


def digest_of(caller: Caller, name: str) -> bytes:
    """Like `tenant_named`, but take any full digest as it is: the audit log also has those of erased tenants."""
    return bytes.fromhex(name) if re.fullmatch(DIGEST, name) else tenant_named(caller, name)
