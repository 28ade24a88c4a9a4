"""The type of a transaction in a camt bank statement, from its marks and its bank transaction code."""

from collections.abc import Mapping

from fencewatch.workitems.features.reports.words import kind_of

PAYMENT, RETURN, REVERSAL, FEE, NO_CODE, OTHER_CODE = "payment", "return", "reversal", "fee", "no code", "other code"
DOUBTFUL_TEXT = "no code, doubtful text"
NEVER_LEARNED = (RETURN, REVERSAL, FEE, OTHER_CODE)
MAX_CODES, MAX_CODE_CHARS = 50, 35  # the form asks about each type

_BY_SUB_FAMILY = {
    **dict.fromkeys(("RRTN", "UPDD", "UPCQ", "UPCT", "ARET"), RETURN),
    **dict.fromkeys(("RPCR", "PRDD", "RCDD", "CQRV", "AREV"), REVERSAL),
    **dict.fromkeys(("CHRG", "COME", "COMM", "COMT", "FEES", "INTR"), FEE),
}
# The transfers, instant transfers and direct debits that the account's owner issued, in their own direction.
_ISSUED = (("ICDT", "DBIT"), ("IRCT", "DBIT"), ("IDDT", "CRDT"))


class Types:
    """A namer of one file's transaction types. A type that the standard does not settle is named by the bank's code."""

    def __init__(self) -> None:
        self._codes: set[str] = set()

    def of(self, fields: Mapping[str, str]) -> str:
        """Return the type of the transaction with these fields, which include those of its entry."""
        if marked := _marked(fields):
            return marked
        # German banks write NTRF+116+9310, of which the third part numbers a batch.
        own = "+".join(fields.get("own code", "").split("+")[:2])
        code = own or "/".join(fields[name] for name in ("family", "sub-family") if name in fields)
        return self._limited(code[:MAX_CODE_CHARS]) if code else _without_code(fields)

    def _limited(self, code: str) -> str:
        if len(self._codes) < MAX_CODES and code.lower() not in (PAYMENT, *NEVER_LEARNED):
            self._codes.add(code)
        return code if code in self._codes else OTHER_CODE


def _marked(fields: Mapping[str, str]) -> str:
    if fields.get("reversal") in ("true", "1"):
        return REVERSAL
    if "returned" in fields:
        return RETURN
    is_issued = (fields.get("family"), fields.get("direction")) in _ISSUED
    return _BY_SUB_FAMILY.get(fields.get("sub-family", ""), PAYMENT if is_issued else "")


def _without_code(fields: Mapping[str, str]) -> str:
    """Return the type of a line that has no code at all. Credit or debit, it may be money that came back."""
    # A text that names a fee or a return makes a type of its own, so that it is not learned with the payments.
    return DOUBTFUL_TEXT if "remittance" in fields and kind_of(fields["remittance"]) != PAYMENT else NO_CODE
