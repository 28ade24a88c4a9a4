"""Each kind of file gets its right verdict on the pages. The person always confirms that the export is complete.

Four payments have succeeded, two before and two after the unknown one. Layouts are shortened, and all data is invented.
"""

import datetime
import json

import pytest

from tests.factories.page_forms import text
from tests.factories.people import add_person, signed_in
from tests.factories.provider_files import (
    AT,
    HEADINGS,
    findings_by_operation,
    line,
    note_references,
    provider_file,
    succeeded_payments,
    unknown_payments,
)
from tests.factories.report_formats import iso_code
from tests.factories.report_pages import answer, form_of, report_of, send

HOURS = {"first": -30, "second": -7, "lost": 0, "third": 5, "fourth": 29}
ADYEN = ("Merchant Account", "Psp Reference", "Merchant Reference", "Creation Date", "Record Type", "Main Amount")
PAYPAL = ("Date", "Time", "Type", "Status", "Gross", "Fee", "Invoice Number")


class World:
    def __init__(self, superuser, tenant):
        self.superuser, self.tenant = superuser, tenant
        self.keys = succeeded_payments(superuser, tenant, **{name: at for name, at in HOURS.items() if name != "lost"})
        self.keys |= unknown_payments(superuser, tenant, "lost")
        self.client = signed_in(add_person("ada", tenant))
        self.page = None

    def rows(self, make=None, **own):
        """A row for each payment. `own`: the rows that one of them has instead."""
        make = make or (lambda key, at, name: (at.isoformat(), key, "12.50", "paid"))
        usual = {name: [make(self.keys[name], AT + datetime.timedelta(hours=at), name)] for name, at in HOURS.items()}
        return [row for rows in (usual | own).values() for row in rows]

    def finding(self, file, **answers):
        self.page = answer(self.client, send(self.client, file), **answers)
        assert "What the file proves" in text(self.page), text(self.page)
        return findings_by_operation(self.superuser, report_of(self.page))["lost"]

    def with_lines(self, *lost, **more):
        return self.finding(provider_file(self.rows(lost=lost), **more))


@pytest.fixture
def world(superuser, tenants):
    return World(superuser, tenants[0])


def csv_of(rows, headings=HEADINGS, **options):
    return provider_file(rows, headings=headings, **options).getvalue()


def test_a_complete_and_clean_file_gives_each_verdict(world):
    key = world.keys["lost"]
    assert world.with_lines(line(key)) == "happened"
    assert world.with_lines(line(key, "failed")) == "did_not_happen"
    assert world.with_lines() == "absent"


def test_the_providers_ids_cannot_name_a_payment_whose_answer_was_lost(world):
    note_references(world.superuser, {name: f"ch_{name}" for name in HOURS if name != "lost"})
    headings = ("balance_transaction_id", "created", "gross", "fee", "reporting_category", "source_id")

    def row(key, at, name):
        return f"txn_{name}", f"{at:%Y-%m-%d %H:%M:%S}", "18.00", "0.52", "charge", f"ch_{name}"

    assert world.finding(csv_of(world.rows(row), headings)) == "not_covered"
    assert "No item was found for line 4" in text(world.page)
    assert world.finding(csv_of(world.rows(row, lost=[]), headings)) == "not_covered"
    assert "This column has the provider’s own ids" in text(world.page)


def test_the_column_of_our_keys_goes_before_that_of_the_providers_ids(world):
    note_references(world.superuser, {name: f"PSP{name}" for name in HOURS if name != "lost"})
    rows = world.rows(lambda key, at, name: ("ShopNL", f"PSP{name}", key, f"{at:%Y-%m-%d %H:%M:%S}", "Settled", "8.00"))
    assert world.finding(csv_of(rows, ADYEN)) == "happened"
    assert world.finding(csv_of(rows, ADYEN), key="1") == "not_covered"


def test_a_reference_that_a_spreadsheet_took_for_a_number_proves_no_absence(world):
    references = {name: f"PSP{name}" for name in HOURS} | {"lost": "7914073381342284"}
    note_references(world.superuser, references)
    for saved, right in (
        ("7914073381342284", "happened"),
        ("7.91407E+15", "not_covered"),
        ("7914073381342280", "not_covered"),
    ):
        references["lost"] = saved
        rows = world.rows(
            lambda key, at, name: ("ShopNL", references[name], "order", at.isoformat(), "Settled", "8.00")
        )
        assert world.finding(csv_of(rows, ADYEN)) == right


def test_a_line_whose_key_is_empty_or_cut_off_proves_no_absence(world):
    key = world.keys["lost"]
    for damaged in ("", key[:35], key.replace("-", "")[:31]):
        assert world.with_lines(line(damaged)) == "not_covered"
        assert "No item was found for line 4" in text(world.page)
    assert world.with_lines(line(f" \u200b{key.upper()}\u00a0")) == "happened"


def test_a_filtered_export_or_one_page_of_several_proves_no_absence(world):
    failed = [line("elsewhere", "failed", hours=-20), line("another", "failed", hours=20)]
    assert world.finding(csv_of(failed)) == "not_covered"
    assert "The file lacks 2 of the 2 items that succeeded or were pending in its time" in text(world.page)
    assert world.finding(csv_of([*failed, line(world.keys["lost"], "failed")])) == "did_not_happen"
    assert world.finding(csv_of(world.rows(lost=[], third=[])[::-1])) == "not_covered"


def test_a_file_that_calls_itself_a_part_proves_no_absence(world):
    entries = [dict(zip(HEADINGS, row, strict=True)) for row in world.rows(lost=[])]
    assert world.finding(json.dumps({"data": entries, "has_more": False}).encode()) == "absent"
    assert world.finding(json.dumps({"data": entries, "has_more": True}).encode()) == "not_covered"
    assert "Export everything in one file" in text(world.page)


def test_an_old_line_or_a_total_stretches_no_time(world):
    """No other payment would be missed: the tenant had none in between."""
    keys = world.keys | succeeded_payments(world.superuser, world.tenant, old=-300, fifth=9)
    with_next_day = [line(keys[name], hours=at) for name, at in (("third", 5), ("fifth", 9), ("fourth", 29))]
    assert world.finding(csv_of([line(keys["second"], amount="-12.50", hours=-7), *with_next_day])) == "not_covered"
    assert "lacks" not in text(world.page)
    assert world.finding(csv_of([line(keys["old"], hours=-300), *with_next_day])) == "not_covered"
    assert "lacks" not in text(world.page)
    before = [line(keys["first"], hours=-30), line(keys["second"], hours=-7)]
    for total in ("Total", "", "2 payments"):
        assert world.finding(csv_of([*before, line(total, "", amount="25.00", hours=4)])) == "not_covered"


def test_a_status_is_found_under_other_headings(world):
    rows = world.rows(
        lambda key, at, name: ("ShopNL", name, key, at.isoformat(), "Refused" if name == "lost" else "Settled", "8.00")
    )
    assert world.finding(csv_of(rows, ADYEN)) == "did_not_happen"
    rows = world.rows(lambda key, at, name: (f"{at:%d/%m/%Y}", key, "9,90", "Échoué" if name == "lost" else "Payé"))
    for encoding in ("utf-8", "cp1252"):
        french = csv_of(rows, ("Date", "Référence", "Montant", "Statut"), delimiter=";", encoding=encoding)
        assert world.finding(french) == "did_not_happen"


def test_lines_above_the_headings_are_no_headings(world):
    failed = world.rows(lost=[line(world.keys["lost"], "failed")])
    assert world.finding(b"Payments in January,,,\r\n,,,\r\n" + csv_of(failed)) == "did_not_happen"
    assert world.finding(b"sep=;\r\n" + csv_of(world.rows(), delimiter=";")) == "happened"
    rows = world.rows(lambda key, at, name: (f"{at:%d.%m.%y}", "Gebucht", "Bäckerei Kühn", "2.480,00", key))
    headings = ("Buchungsdatum", "Status", "Zahlungsempfänger*in", "Betrag (€)", "Kundenreferenz")
    title = '\ufeff"Geschäftskonto";"DE11000000000000000001"\r\n""\r\n"Kontostand vom 04.01.2026:";"512,00 €"\r\n""\r\n'
    assert world.finding(title.encode() + csv_of(rows, headings, delimiter=";", quoting=1)) == "happened"


@pytest.mark.parametrize(("paid", "back"), [("25", "-25"), ("1.234,50", "1.234,50-")])
def test_a_refund_is_no_payment_however_the_amount_is_written(world, paid, back):
    def finding(*amounts):
        lost = [line(world.keys["lost"], amount=amount) for amount in amounts]
        return world.finding(csv_of(world.rows(lambda key, at, name: (at.isoformat(), key, paid, "paid"), lost=lost)))

    assert [finding(paid), finding(paid, back), finding(back)] == ["happened", "contradictory", "negative"]


def test_payouts_with_a_minus_are_told_from_their_returns_and_fees(world):
    def row(key, at, name, kind="Mass Payment", status="Completed", gross="-31.00"):
        return f"{at:%d/%m/%Y}", f"{at:%H:%M:%S}", kind, status, gross, "0.00", key

    def finding(*lost):
        rows = world.rows(row, lost=[row(world.keys["lost"], AT, "", **each) for each in lost])
        file = csv_of(rows, PAYPAL, encoding="utf-8-sig", quoting=1)
        return world.finding(file)

    fee, back = {"kind": "Payout Fee", "gross": "-0.25"}, {"kind": "Payment Reversal", "gross": "31.00"}
    assert finding({}) == finding({}, fee) == "happened"
    assert "A payment has a minus" in text(world.page)
    assert [finding(fee), finding(back), finding({"gross": "31.00"})] == ["no_meaning", "negative", "negative"]
    assert [finding({}, back), finding({"status": "Denied"})] == ["contradictory", "did_not_happen"]


def test_the_form_asks_if_two_columns_say_how_it_ended(world):
    def status_of(*headings_and_values):
        headings, values = zip(*headings_and_values, strict=True)
        file = csv_of([(world.keys["lost"], *values)], ("Key", *headings))
        return form_of(send(world.client, file))["status"]

    assert status_of(("Order Status", "Cancelled"), ("Payment Status", "Paid")) == "-1"
    assert status_of(("Status", "Completed"), ("Result", "Declined")) == "-1"
    assert status_of(("Success", "false"), ("Check", "ok")) == "-1"
    assert status_of(("Refund Status", "Failed"), ("State", "Paid")) == "2"


def test_a_strange_type_is_no_payment_and_a_new_one_is_asked_about(world):
    def finding(heading, *kinds):
        rows = world.rows(lost=[])
        rows = [*((*row, "Payment") for row in rows), *((*line(world.keys["lost"]), kind) for kind in kinds)]
        world.superuser.execute("DELETE FROM report_columns")
        return world.finding(csv_of(rows, (*HEADINGS, heading)))

    assert [finding("Type", "General Authorization"), finding("Type", "Rimessa")] == ["no_meaning"] * 2
    assert finding("Type", "Payment", "payout_failure") == "contradictory"
    assert finding("Description", "Order 7") == "happened"
    with_fee = csv_of([(*line(world.keys["lost"]), "Failure fee")], (*HEADINGS, "Description"))
    asked = send(world.client, with_fee)
    assert form_of(asked)["kind-4-0"] == "fee"
    answer(world.client, asked)
    for description, right in (("Order 8", "happened"), ("Refund of order 8", "negative")):
        page = send(world.client, csv_of([(*line(world.keys["lost"]), description)], (*HEADINGS, "Description")))
        assert findings_by_operation(world.superuser, report_of(page)) == {"lost": right}
    answer(world.client, asked, kind="")
    assert "What the file proves" in text(send(world.client, with_fee))  # who has declined it is not asked again


def test_without_any_success_a_return_among_payouts_is_no_payment(world):
    file = csv_of([line("a", amount="-5"), line("b", amount="-7"), line(world.keys["lost"], amount="9")])
    assert world.finding(file) == "no_meaning"
    assert "choose the sign of a payment" in text(world.page)
    assert [world.finding(file, sign=sign) for sign in ("minus", "plus")] == ["negative", "happened"]


def test_a_sign_or_a_lacking_status_is_remembered_only_while_the_file_agrees(world):
    assert world.finding(csv_of(world.rows()), sign="plus") == "happened"
    payouts = world.rows(lambda key, at, name: (at.isoformat(), key, "12.50" if name == "lost" else "-12.50", "paid"))
    assert "choose the sign of a payment, or correct it" in text(send(world.client, csv_of(payouts)))
    headings = ("Created", "Key", "Amount", "Type")
    assert world.finding(csv_of([line(world.keys["lost"], "payment")], headings), status="", sign="plus") == "happened"
    assert "What the file proves" in text(send(world.client, csv_of([line("a", "payment")], headings)))
    assert form_of(send(world.client, csv_of([line("a", "declined")], headings)))["status"] == "3"


@pytest.mark.parametrize(("hours", "listed"), [(20, ("first", "second")), (-20, ("third", "fourth"))])
def test_a_column_with_a_later_or_earlier_time_stretches_no_time(world, hours, listed):
    """Such as the day on which a payout arrives. By it, the file seems to cover an item that it cannot list."""
    assert (
        world.finding(csv_of([line(world.keys[name], hours=HOURS[name] + hours) for name in listed])) == "not_covered"
    )
    assert "lacks" not in text(world.page)


def test_debits_and_credits_may_have_a_column_each(world):
    def finding(debit, credit):
        rows = world.rows(
            lambda key, at, name: (
                at.isoformat(),
                key,
                *((debit, credit) if name == "lost" else ("4.00", "")),
                "Booked",
            )
        )
        return world.finding(csv_of(rows, ("Date", "Reference", "Debit", "Credit", "Status")))

    assert [finding("4.00", ""), finding("", "4.00"), finding("4.00", "4.00")] == ["happened", "negative", "no_meaning"]


def test_refunds_fees_and_money_that_leaves_need_no_item(world):
    others = [("", "-3.00", "Refund"), ("re_1", "3.00", "Refund"), ("", "0.40", "Fee"), ("po_1", "-90.00", "Payout")]
    rows = [(*row, "Charge") for row in world.rows(lost=[])]
    rows += [(*line(key, amount=amount), kind) for key, amount, kind in others]
    assert world.finding(csv_of(rows, (*HEADINGS, "Type"))) == "absent"


def test_a_settlement_report_is_read_by_its_record_types(world):
    def report(side):
        body = world.rows(
            lambda key, at, name: (
                "SB",
                name,
                key,
                "T0006",
                f"{at:%Y/%m/%d %H:%M:%S} +0000",
                side if name == "lost" else "CR",
                990,
            )
        )
        columns = ("Transaction ID", "Invoice ID", "Transaction Event Code", "Transaction Initiation Date")
        return csv_of(
            [
                ("FH", "01"),
                ("SH", "2025/12/30 00:00:00 +0000", "2026/01/03 23:59:59 +0000", "INVENTED12345", ""),
                ("CH", *columns, "Transaction Debit or Credit", "Gross Transaction Amount"),
                *body,
                *(("SF", "EUR", 4950, 0, 5), ("SC", 5), ("RF", "EUR", 4950, 0, 5), ("RC", 5), ("FF", 5)),
            ],
            ("RH", "2026/01/04 03:00:00 +0000", "A", "INVENTED12345", "011"),
        )

    assert form_of(send(world.client, report("CR")))["status"] == "-1"  # it has none, so the form asks
    assert [world.finding(report(side), status="") for side in ("CR", "DR")] == ["happened", "negative"]


def test_a_bank_statement_in_camt_053_is_read(world):
    note_references(world.superuser, {"lost": "RUN-7-0042"})

    def statement(side, more=""):
        return (
            '<?xml version="1.0"?><Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.08"><BkToCstmrStmt><Stmt>'
            f'<Ntry><Amt Ccy="EUR">64.00</Amt><CdtDbtInd>{side}</CdtDbtInd>{more}<Sts><Cd>BOOK</Cd></Sts>'
            "<BookgDt><Dt>2026-01-01</Dt></BookgDt><NtryDtls><TxDtls><Refs><EndToEndId>RUN-7-0042</EndToEndId></Refs>"
            "</TxDtls></NtryDtls></Ntry></Stmt></BkToCstmrStmt></Document>"
        ).encode()

    assert world.finding(statement("CRDT", "<RvslInd>true</RvslInd>")) == "negative"
    world.superuser.execute("DELETE FROM report_columns")
    assert world.finding(statement("DBIT", iso_code("ICDT", "ESCT"))) == "happened"
