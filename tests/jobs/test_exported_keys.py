"""The export of ids and the search know the very key that the provider received."""

from typing import Any

import pytest

from tests.factories.api_jobs import Shop
from tests.factories.id_exports import download, rows_of
from tests.factories.payment_provider import act_and_answer
from tests.factories.people import add_person, signed_in
from tests.factories.searches import search_as


@pytest.mark.parametrize("has_uuids", [True, False])
def test_the_exported_key_is_the_one_that_was_sent(shop: Shop, superuser: Any, has_uuids: bool) -> None:
    superuser.execute("UPDATE key_namespace SET for_all_types = %s", [has_uuids])
    shop.define()
    superuser.execute("UPDATE key_namespace SET for_all_types = true, namespace = gen_random_uuid()")
    assert shop.run(act_and_answer)[0] == "succeeded"
    ada = add_person("ada", shop.tenant)
    (row,) = rows_of(download(signed_in(ada), "/work/ids/?state=succeeded"))
    assert shop.bank.requests == [("POST", row["idempotency_key"])]
    assert (len(row["idempotency_key"]), row["note"]) == (36 if has_uuids else 64, "")
    assert search_as(ada, row["idempotency_key"]).digests == (bytes.fromhex(row["digest"]),)
