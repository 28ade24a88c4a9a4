"""The option `limits`: what it stores, and what `manage.py check` says about a wrong one."""

import pytest

from fencewatch import Limit, job
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.registration.job_type_table import sync
from tests.factories.jobs import define, enqueue

WRONG = {
    "Limit(running=1)": "must be a list of fencewatch.Limit",
    "None": "must be a list of fencewatch.Limit",
    "[10]": "must be a list of fencewatch.Limit",
    "[{'running': 1}]": "must be a list of fencewatch.Limit",
    "[Limit(10)]": "each by its name",
    "[Limit(runing=10)]": "each by its name",
    "[Limit()]": "either running or starts",
    "[Limit(running=1, starts=1, per=MINUTE)]": "either running or starts",
    "[Limit(running=0)]": "running as a whole number from 1",
    "[Limit(running=True)]": "running as a whole number",
    "[Limit(running='2')]": "running as a whole number",
    "[Limit(running=1, per=MINUTE)]": "a period belongs to starts",
    "[Limit(starts=1.5, per=MINUTE)]": "starts as a whole number",
    "[Limit(starts=-1, per=MINUTE)]": "starts as a whole number",
    "[Limit(starts=5)]": "together with per",
    "[Limit(starts=5, per=60)]": "together with per",
    "[Limit(starts=5, per=0 * MINUTE)]": "together with per",
    "[Limit(running=1, by=['account'])]": "the name of one argument",
    "[Limit(running=1, by='acount')]": 'Choose from "tenant", "account", "region"',
    "[Limit(running=1, by='account'), Limit(running=1, by='region')]": "only one argument",
    "[Limit(running=1)] * 11": "at most 10",
}
MODULE = """
from datetime import timedelta
from fencewatch import Limit, job
MINUTE = timedelta(minutes=1)

@job(owner="billing", name="billing.sync", limits={})
def sync(work, account, region="eu"): ...
"""


def declare(**options):
    @job(owner="billing", name="billing.sync", harmless=True, **options)
    def sync(work, account, region="eu"): ...

    return sync


@pytest.mark.parametrize(("limits", "says"), WRONG.items())
def test_a_wrong_limit_is_refused_with_an_example(own_job_types, limits, says):
    with pytest.raises(BadJobType, match=r"Limit\((running|starts)=\d") as refused:
        exec(MODULE.format(limits), {})  # noqa: S102
    assert says in str(refused.value)


@pytest.mark.long
@pytest.mark.parametrize("limits", ["[Limit(starts=5)]", "[Limit(10)]"])
def test_the_command_check_reports_it(shared_host, limits):
    shared_host.write("billing/jobs.py", MODULE.format(limits))
    said = shared_host.manage("check", status=1)
    assert "fencewatch.E003" in said
    assert WRONG[limits] in said
    assert "Limit(starts=100, per=timedelta(minutes=1)" in said


@pytest.mark.parametrize("option", [{"foreign_claims": True}, {"instead_of": "a task"}])
def test_limits_are_refused_where_others_run_the_work(own_job_types, option):
    with pytest.raises(BadJobType, match="limits cannot be enforced"):
        define(Target.E, limits=[Limit(running=1)], **option)


def test_only_a_limit_changes_the_fingerprint(own_job_types):
    fingerprints = []
    for options in ({}, {"limits": []}, {"limits": [Limit(running=1)]}, {"limits": [Limit(running=2)]}):
        with registry.isolated():
            definition = declare(**options).definition
            assert ("limits" in definition.row) == bool(options.get("limits"))
            fingerprints.append(definition.fingerprint)
    assert fingerprints[0] == fingerprints[1]
    assert len(set(fingerprints)) == 3


def test_an_omitted_argument_counts_as_its_default(own_job_types, tenants):
    limited = declare(limits=[Limit(running=1, by="region")])
    sync(registry.job_types())
    for name, more in {"omitted": {}, "eu": {"region": "eu"}, "us": {"region": "us"}}.items():
        enqueue(tenants[0], name, job=limited.definition, body=limited.body({"account": 1, **more}))
    claims = protocol.claim(job_type="billing.sync", worker="w", limit=9)
    assert [one.operation_id for one in claims] == ["omitted", "us"]
