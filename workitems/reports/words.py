"""The usual words for a status and for a type of line. They fill in the form, where a person confirms them."""

import re
import unicodedata

_REFUND = (
    "refund|revers|chargeback|charge back|return|dispute|erstatt|ruckbuch|rucklastschrift|ruckuberweis|ruckzahl|retour"
    "|storn|rembours|reembols|devoluc|rimbors|terugbeta"
)
_FEE = r"fees?\b|commission|\btax\b|\binterest\b|gebuhr|entgelt|\bfrais\b|comision|kosten\b"
_STATUS = {
    "happened": "paid( out)?|settled|succeeded|success|successful|completed?|delivered|captured|executed|book(ed)?|done|ok"
    "|bezahlt|gebucht|erfolgreich|abgeschlossen|ausgefuhrt|payee?|reussie?|pagad[oa]|pagat[oa]|betaald",
    "did_not_happen": "failed|failure|rejected|refused|declined|denied|cancell?ed|error|undelivered|bounced|expired"
    "|fehlgeschlagen|abgelehnt|echouee?|refusee?|fallid[oa]|rechazad[oa]|fallit[oa]|mislukt",
    "neither": "pending|pdng|processing|created|queued|open|scheduled|in transit|submitted|accepted|authori[sz]ed|received"
    "|sentforsettle|vorgemerkt|ausstehend|en attente|pendiente",
    "refund": f"(partially )?({_REFUND})[a-z]*",
    "fee": f"[a-z ]*({_FEE})",
}


def plain(text: str) -> str:
    """A text in small letters, without accents, and with a space for each other sign."""
    letters = "".join(each for each in unicodedata.normalize("NFKD", text) if not unicodedata.combining(each))
    return " ".join(re.findall(r"[^\W_]+", letters.lower()))


def meaning_of(value: str, heading: str = "") -> str:
    """What a status probably means; empty: no idea."""
    if (plain(heading), plain(value)) == ("reporting category", "charge"):  # Stripe's balance lists only what is booked
        return "happened"
    return next((meaning for meaning, words in _STATUS.items() if re.fullmatch(words, plain(value))), "")


def kind_of(value: str) -> str:
    """What a type of line probably is: a payment, a refund or a fee."""
    words = plain(value)
    # T01xx, T11xx and T12xx are PayPal's event codes for fees, reversals and adjustments.
    if re.search(f"{_FEE}|^t01\\d\\d$", words):
        return "fee"
    return "refund" if re.search(f"{_REFUND}|^t1[12]\\d\\d$", words) else "payment"
