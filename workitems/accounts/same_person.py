"""Messages for two accounts that count as one person (same_person.sql). Each gives the cause and the way out."""

ONE_PERSON = {
    "invited_or_reset": "You and the requester count as one person, because one of you invited the other or reset the"
    " other's password or second factor, perhaps through further accounts. Ask somebody else, or separate the accounts"
    " in the shell with `fencewatch user confirm`.",
    "same_administrator": "You and the requester count as one person, because the same administrator invited or reset"
    " both accounts. Ask somebody else, or have an independent administrator confirm one of you on the People page.",
    "not_linked": "You and the requester count as one person, because one side uses single sign-on and the other has a"
    " password account that is not linked to it. Link that account on its Account page, or have an independent"
    " administrator confirm it on the People page.",
}
