"""Holds over the API are those of the page."""

from tests.factories.actions import WHY, audit_entries
from tests.factories.api_client import api_of, problem
from tests.factories.items import JOB_TYPE, add_job_type
from tests.factories.page_forms import form_on
from tests.factories.people import add_person, signed_in

HOLD = {"job_type": JOB_TYPE, "held_until": None, "hours": 4, "reason": WHY}


def hold_of(api):
    return next(one for one in api.get("holds").json()["holds"] if one["job_type"] == JOB_TYPE)


def release(hold):
    return {"job_type": JOB_TYPE, "held_until": hold["held_until"], "reason": WHY}


def test_a_hold_is_set_and_released_once_with_the_entries_of_the_page(tenants, superuser):
    add_job_type()
    user = add_person("ada", None)
    api, browser = api_of(user), signed_in(user)
    first, again = (api.post("holds", HOLD, key="k").json() for _ in range(2))
    assert (first["repeated"], again["repeated"], again["hold"]) == (False, True, hold_of(api))
    assert first["hold"] | {"held_until": ""} == {
        "job_type": JOB_TYPE,
        "is_held": True,
        "held_until": "",
        "reason": WHY,
        "held_by": user.pk,
        "tenants": [],
        "schedule": None,
    }
    assert [api.post("holds/release", release(first["hold"]), key="r").status_code for _ in range(2)] == [200, 200]
    assert not hold_of(api)["is_held"]
    for path in ("hold", "release-hold"):
        page = browser.get("/job-types/", {"type": JOB_TYPE}).content.decode().partition(f'id="t-{JOB_TYPE}"')[2]
        assert browser.post(f"/job-types/{path}/", form_on(page, path) | {"reason": WHY, "hours": 4}).status_code == 303
    for verb in ("hold", "release_hold"):
        by_api, by_page = audit_entries(superuser, verb)
        assert by_api == by_page


def test_a_hold_is_refused_if_it_has_changed_or_the_caller_may_not(tenants, superuser):
    add_job_type()
    api = api_of(add_person("ada", None))
    assert problem(api_of(add_person("bo", tenants[0])).post("holds", HOLD)) == (403, "not_permitted")
    assert problem(api_of(add_person("stranger")).get("holds")) == (403, "not_permitted")
    assert problem(api.post("holds", HOLD | {"hours": 721})) == (422, "no_such_time")
    assert problem(api.post("holds", HOLD | {"job_type": "absent"})) == (404, "no_such_job_type")
    for until in ("0001-01-01T00:00:00+23:59", "9999-12-31T23:59:59-23:59", "2020-01-01T00:00:00+20:00"):
        assert problem(api.post("holds", HOLD | {"held_until": until})) == (409, "changed_meanwhile")
    assert not hold_of(api)["is_held"]
    api.post("holds", HOLD, key="k")
    assert problem(api.post("holds", HOLD | {"hours": 5}, key="k")) == (409, "token_reused")
    assert problem(api.post("holds", HOLD)) == (409, "changed_meanwhile")
    superuser.execute("UPDATE job_type SET held_until = held_until - interval '5 hours'")
    lapsed = hold_of(api)
    assert (lapsed["is_held"], api.post("holds", HOLD | release(lapsed)).status_code) == (False, 200)
