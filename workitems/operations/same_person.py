"""Messages for two accounts that are not each other's second approver (same_person.sql), each with the way out."""

ONE_PERSON = {
    "invited_or_reset": "Your account or the requester's was invited or reset, and is not confirmed yet. An independent"
    " administrator or auditor confirms it under People. If your team has none, run `fencewatch user confirm` in the"
    " shell.",
    "same_administrator": "One of the two accounts is confirmed only on the word of the other, and nobody's own"
    " confirmation counts for them. Ask somebody else to decide, or have a further administrator or auditor confirm it"
    " under People.",
    "not_linked": "You and the requester count as one person, because one side uses single sign-on and the other has a"
    " password account that is not linked to it. Link that account on its Account page, or have an independent"
    " administrator or auditor confirm it under People.",
}
