"""What went wrong is said in words that a person understands at night, whatever code a worker wrote."""

import pytest

from fencewatch.workitems.queries.common.cause_labels import went_wrong


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("ambiguous:ReadTimeout", "the call timed out"),
        ("ambiguous:TimeoutError", "the call timed out"),
        ("ambiguous:ConnectError", "the API could not be reached"),
        ("ambiguous:ConnectTimeout", "the API could not be reached"),
        ("ambiguous:ConnectionResetError", "the connection broke"),
        ("ambiguous:RemoteProtocolError", "the connection broke"),
        ("ambiguous:http_503", "the API answered 503"),
        ("ambiguous:StoodStill", "the worker stood still"),
        ("ambiguous:KeyError", "the job ended with KeyError"),
        ("cannot_tell", "no answer about it"),
        ("revoked", "a person ended the claim"),
        ("no_reconciler", "an earlier try may have acted"),
        ("returned_without_begin", "the job did not say whether it made the call"),
        ("abandoned", "a person ended it, but it may have acted"),
        (None, "the worker disappeared"),
        ("-", "the worker disappeared"),
        ("acme:E-{17}", "acme:E-{17}"),
        ("ambiguous:{0}", "the job ended with {0}"),
    ],
)
def test_an_unknown_outcome_says_what_went_wrong(code: str | None, words: str) -> None:
    assert went_wrong("unknown", code, target="C") == words


def test_the_words_name_the_kind_of_system() -> None:
    named = {target: went_wrong("unknown", "ambiguous:http_500", target=target) for target in ("A", "B", "C", "D", "")}
    assert named == {
        "A": "the database answered 500",
        "B": "the store answered 500",
        "C": "the API answered 500",
        "D": "the other system answered 500",
        "": "the other system answered 500",
    }


def test_other_states_have_words_of_their_own() -> None:
    assert went_wrong("stalled", "-") == "the worker stopped or stands still"
    assert went_wrong("quarantined", "schema_invalid", "/amount type integer") == "/amount must be an integer"
    assert went_wrong("quarantined", "-") == "No reason on record"
    assert went_wrong("failed_terminal", "refused_422") == "refused_422"
    assert went_wrong("failed_terminal", "never_begun") == "no worker began it"
    assert went_wrong("failed_terminal", "rejected") == "rejected"  # a worker's own code
    assert went_wrong("failed_terminal", None) == "no reason on record"
