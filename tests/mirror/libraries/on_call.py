"""Two users who try an action on several jobs through the pages: on each job's own page, or as one batch."""

import re
from collections.abc import Callable, Mapping

from tests.factories import batches
from tests.fixtures.attach_folder import _form, words
from tests.fixtures.processes import wait_until
from tests.mirror.attached import Attached

# The contract's name of each action, with its code and its inputs.
ACTIONS = {
    "take": ("revoke", {}),
    "happened": ("verdict", {"verdict": "happened", "evidence": "it is on the statement"}),
    "did not happen": ("verdict", {"verdict": "did_not_happen", "evidence": "it is not on the statement"}),
    "cannot tell": ("verdict", {"verdict": "cannot_tell", "evidence": "the statement is lost"}),
    "reconcile": ("reconcile", {}),
    "redrive": ("redrive", {}),
    "approve": ("approve", {}),
    "reject": ("reject", {}),
    "cancel": ("abandon", {}),
    "run now": ("run_now", {}),
    "take, it has exited": ("revoke", {"then": "confirm_exit"}),
    "take, run again": ("revoke", {"then": "redrive"}),
    "did not happen, run again": ("verdict", {"verdict": "did_not_happen+redrive", "worker_exited": "yes"}),
    "did not happen, approve": ("verdict", {"verdict": "did_not_happen+approve"}),
    "did not happen, cancel": ("verdict", {"verdict": "did_not_happen+abandon"}),
}


class OnCall:
    """`jobs` are operation ids, by a name. `version` returns something that changes with each write to a job's row."""

    def __init__(
        self, attached: Attached, jobs: Mapping[str, str], *, version: Callable[[str], object], in_batches: bool
    ) -> None:
        self.attached, self.jobs, self.version, self.in_batches = attached, jobs, version, in_batches
        self.keeper: Callable[[], object] = lambda: None  # runs the lookups that are due
        self.refusals: dict[str, str] = {}  # what the pages said of the last action, for each job that it left alone

    def do(self, action: str, *, but: str = "") -> set[str]:
        """Try an action on all jobs `but` one. Return the names of those that it was done to; no other row may change."""
        jobs = {name: job for name, job in self.jobs.items() if name != but}
        before = {name: self.version(job) for name, job in jobs.items()}
        if self.in_batches and jobs:
            self.refusals = self._in_a_batch(action, jobs)
        else:
            self.refusals = {name: why for name, job in jobs.items() if (why := self._alone(action, job))}
        self.keeper()
        assert [name for name in self.refusals if self.version(jobs[name]) != before[name]] == []
        return jobs.keys() - self.refusals.keys()

    def states(self) -> dict[str, str]:
        """Scan, and return the state of each job's item."""
        self.attached.scan()
        assert self.attached.said == []
        items = self.attached.items()
        return {name: items[job] for name, job in self.jobs.items()}

    def _alone(self, action: str, job: str) -> str:
        """Return "" if the action was done, and else the text of the page that refused it."""
        attached, (verb, inputs) = self.attached, ACTIONS[action]
        answer = attached.ada.get(attached.page(job))
        if form := _form(answer.text, f"/{verb}/"):
            answer = attached.send(form, **inputs)
            if answer.status_code == 303 and ("/request/" in form[0] or self._waits(job)):
                answer = attached.agree()
        assert answer.status_code in (200, 303, 409, 422), words(answer)
        return "" if answer.status_code == 303 else words(answer)

    def _waits(self, job: str) -> bool:
        statement = "SELECT FROM second_person_request WHERE op_digest = %s AND ended_at IS NULL"
        return bool(self.attached.ours.execute(statement, [self.attached.digest(job)]).rowcount)

    def _in_a_batch(self, action: str, jobs: Mapping[str, str]) -> dict[str, str]:
        """Return the text of the batch's page for each job that the batch did not act on."""
        attached, (verb, inputs) = self.attached, ACTIONS[action]
        if action == "did not happen, approve":  # a batch of approvals takes the verdict too
            verb, inputs = "approve", {"verdict": "did_not_happen"}
        digests = {name: attached.digest(job) for name, job in jobs.items()}
        made = attached.ada.post("/batches/new/", {"verb": verb, "item": [one.hex() for one in digests.values()]})
        if made.status_code == 403:
            return dict.fromkeys(jobs, words(made))
        page = made.url
        (batch,) = re.findall(r"[0-9a-f-]{36}", page)
        if start := _form(attached.ada.get(page).text, "/start/"):
            assert attached.send(start, **inputs).status_code == 303
            if batches.standing(attached.ours, batch)[0] == "asked":
                agreement = _form(attached.ben.get(page).text, "/agree/")
                assert attached.send(agreement, attached.ben).status_code == 303
            wait_until(lambda: self._step(batch), what=f"the batch ends ({action})")
        statement = "SELECT op_digest FROM batch_item WHERE batch_id = %s AND result = 'done'"
        done, said = {bytes(digest) for (digest,) in attached.ours.execute(statement, [batch])}, attached.text(page)
        return {name: said for name, digest in digests.items() if digest not in done}

    def _step(self, batch: str) -> bool:
        """Do what the keeper does for a batch, and return whether it has ended."""
        self.attached.run_batches()
        self.keeper()
        stage, why = batches.standing(self.attached.ours, batch)
        assert stage in ("running", "ending", "ended"), (stage, why, batches.results(self.attached.ours, batch))
        if stage != "ended":
            self.attached.scan()
        return stage == "ended"
