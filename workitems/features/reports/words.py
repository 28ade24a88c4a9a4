"""Common words for statuses and line types in provider reports, used to suggest what each value means to the user."""

import re
import unicodedata

_REFUND = (
    "refund|rever[st]|chargeback|charge back|return|dispute|erstatt|ruckbuch|rucklastschrift|ruckuberweis|ruckzahl"
    "|retour|storn|rembours|reembols|devoluc|rimbors|terugbeta"
)
_FEE = r"fees?\b|gebuhr|entgelt|\bfrais\b|kosten\b"
# The first matching line type wins. T0000 to T1299 are PayPal's event codes.
_KINDS = {
    "fee": f"{_FEE}|conversion|umrechnung|^t0[12]\\d\\d$",
    "refund": f"{_REFUND}|fail|void|cancel|reject|declin|ruckgabe|^t1[12]\\d\\d$",
    "not_known": r"authori|\bhold\b|release|reserve|request|pending|adjust",
    "payment": "pay|charge|sale|purchase|capture|settled|transfer|disburs|debit|credit|zahlung|uberweisung|lastschrift"
    "|gutschrift|virement|paiement|pago|betaling|message|sms|mail|^t00\\d\\d$",
}
_BOOKED = "book(ed)?|posted|(umsatz )?gebucht"
_STATUS = {
    "happened": f"paid( out)?|settled|succeeded|success|successful|completed?|delivered|captured|executed|{_BOOKED}"
    "|done|ok|bezahlt|erfolgreich|abgeschlossen|ausgefuhrt|payee?|reussie?"
    "|pagad[oa]|pagat[oa]|betaald",
    "did_not_happen": "failed|failure|rejected|refused|declined|denied|cancell?ed|error|undelivered|bounced|expired"
    "|fehlgeschlagen|abgelehnt|echouee?|refusee?|fallid[oa]|rechazad[oa]|fallit[oa]|mislukt",
    "neither": "pending|pdng|processing|created|queued|open|scheduled|in transit|submitted|accepted|authori[sz]ed"
    "|requires action|received|sentforsettle|(umsatz )?vorgemerkt|ausstehend|en attente|pendiente",
    "refund": f"(partially )?({_REFUND})[a-z]*",
    "fee": f"[a-z ]*({_FEE})",
}


def plain(text: str) -> str:
    """Normalise a text to lower-case words without accents, separated by single spaces."""
    letters = "".join(each for each in unicodedata.normalize("NFKD", text) if not unicodedata.combining(each))
    return " ".join(re.findall(r"[^\W_]+", letters.lower()))


def meaning_of(value: str, heading: str = "") -> str:
    """Guess what a report's status value means, such as `happened` for "paid". Empty for an unrecognised word."""
    if (plain(heading), plain(value)) == ("reporting category", "charge"):  # Stripe's balance lists only what is booked
        return "happened"
    return next((meaning for meaning, words in _STATUS.items() if re.fullmatch(words, plain(value))), "")


def is_booked(value: str) -> bool:
    """Return whether a status only says that a bank has booked the line, as it also does with money that came back."""
    return re.fullmatch(_BOOKED, plain(value)) is not None


def kind_of(value: str, otherwise: str = "payment") -> str:
    """Classify a report's transaction type as payment, refund, fee or not_known. Return `otherwise` if unrecognised."""
    return next((kind for kind, words in _KINDS.items() if re.search(words, plain(value))), otherwise)
