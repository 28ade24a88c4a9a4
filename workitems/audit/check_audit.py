#!/usr/bin/env python3
"""
Check entries of a Fencewatch audit log without Fencewatch: from a proof, an export, or a review's evidence bundle.

    python3 check_audit.py proof.json --key 'ops.example/audit+1a2b3c4d+AQ...'
    python3 check_audit.py audit-export.zip --keys keys.txt
    python3 check_audit.py review-2026-11/ --bundle --keys keys.txt

Computes each entry's leaf from its fields, the root of its batch from its path, and the chain of seals up to the
checkpoint; then checks the checkpoint's signature. Reports each restore of the database that the document records.
For a bundle, also checks the sign-offs, the summary, and the receipt: the signed entry with the hash of its manifest.
Anybody can cut a bundle down to a valid export, so pass --bundle whenever you expect one.
The first line of the output is the verdict. Exit code: 0 everything fits, and a bundle is proved to be signed off and
complete; 1 something does not fit; 2 it could not be checked; 3 a bundle fits as far as it goes, but is not proved.
Needs only the standard library, and for signatures the package cryptography.
"""

import argparse
import array
import base64
import binascii
import bisect
import codecs
import collections
import datetime
import hashlib
import html
import io
import itertools
import json
import math
import os
import re
import sys
import zipfile
import zlib

NAMES = (
    "entry_id", "at", "xid", "actor", "actor_rights", "os_user", "db_role", "verb", "outcome", "outcome_reason",
    "tenant_digest", "op_digest", "state_before", "state_after", "fence_before", "fence_after", "subject",
    "second_person", "batch", "request_id", "software_version", "text_hash",
)  # fmt: skip
# The first release named `os_user` `said_by`. Both give the same leaf hash, which covers the values but not the names.
FORMER_NAMES = tuple("said_by" if name == "os_user" else name for name in NAMES)
SEAL = "fencewatch-checkpoint 2"
SEAL_FIELDS = ("seal", "entries", "entries-total", "root", "previous", "chained", "time")
DASH = "\N{EM DASH} "
LOST_PERIOD = "RESTORE: entries from {lost_since} to {lost_until} are lost; redo that period's permissions and erasures"
LOST_SEALS = "published and lost: seals {first_seal} to {last_seal}, sealed from {first_sealed_at} to {last_sealed_at}"
LOSSLESS = "a move or a restore that is recorded as lossless"
ONLY_AN_EXPORT = "limit: this is an export and no bundle, so it proves no sign-off, and entries may have been left out"
NO_BUNDLE = "this is no bundle, so it proves no sign-off, and entries may have been left out"

MIB = 1 << 20
MAX_DOCUMENT_BYTES = 32 * MIB  # for a proof or a manifest; the longest proof is about 25 MiB in UTF-16
MAX_BYTES = MIB  # for a key file, a rotation note, a line of an export, and the ZIP's central directory
MAX_VALUES = 1_000_000  # per JSON document; the longest proof has half as many
MAX_DEPTH = 64
MAX_SEALS_BYTES = 2048 * MIB  # for seals.jsonl, whose seals need about as much memory
# Zip bomb limit: an export may unpack to this many bytes, or to this multiple of its size if that is more. Real exports
# consist of hashes, and stay far below the ratio.
MAX_UNPACKED_BYTES, MAX_RATIO = 64 * MIB, 200
DAMAGED = (
    LookupError,
    TypeError,
    ValueError,
    AttributeError,
    OverflowError,
    EOFError,
    NotImplementedError,
    zipfile.BadZipFile,
    zlib.error,
)
STRING = re.compile(r'"[^"]*"')

# The rules and the summary of a bundle belong to its format. Earlier bundles verify only while these stay the same.
BUNDLE = "fencewatch-bundle 3"
SECOND_BUNDLE = "fencewatch-bundle 2"  # like the first, its summary lists each entry under its `actor`
FIRST_BUNDLE = "fencewatch-bundle 1"  # has no receipt
RECEIPT, CHECKER = "receipt.json", "check_audit.py"
BUNDLE_FILES = ("entries.jsonl", "review.jsonl", "neighbours.jsonl", "seals.jsonl", "rights.csv", "summary.html")
CLUTTER = re.compile(r"(^|/)(__MACOSX/|\._|\.DS_Store$|Thumbs\.db$|desktop\.ini$|__pycache__)", re.IGNORECASE)
KINDS = {
    "refusals": "Refusals",
    "reveals": "Reveals",
    "overrides": "Overrides",
    "verdicts": "Verdicts against the system",
    "rights": "Changes of rights",
    "doubles": "Double effects",
    "destruction": "Destruction",
    "undecidable": "Undecidable changes",
}
LATER_KINDS = ("destruction", "undecidable")  # each has a column only if it occurs, so earlier summaries stay the same
DESTRUCTIVE = ("erase", "agree_erasure", "retention_shorten", "lift_legal_hold")
VERBS_OF_KIND = {
    "reveals": "reveal export_ids search export_audit",
    "overrides": "confirm_lossless end_resend_period lift_legal_hold resume rule_loosen",
    "rights": "member_add member_remove member_change team_add team_remove team_change right_give right_take"
    " group_add group_remove identity_link identity_unlink"
    " member_until team_until team_strict"
    " invitation_create invitation_revoke invitation_use person_confirm person_separate password_link_create"
    " password_link_revoke password_link_use sign_in_link_create sign_in_link_use second_factor_reset account_email"
    " right_change rights_limit account_deactivate account_activate account_delete worker_allow worker_withdraw"
    " worker_change producer_add producer_revoke producer_change webhook_token_add webhook_token_revoke",
    "doubles": "double_effect close_double",
}
# These actions are overrides only if their subject has one of these keys.
OVERRIDES_WITH = {
    "cut_over": {"missing"},
    "approve": {"payload", "verdict_stands_in"},
    "redrive": {"verdict_stands_in"},
    "run_elsewhere": {"verdict_stands_in"},
}
KIND_OF_VERB = {verb: kind for kind, verbs in VERBS_OF_KIND.items() for verb in verbs.split()}
EXCEPTIONS_LISTED = 500
EPOCH = datetime.datetime(1970, 1, 1, tzinfo=datetime.timezone.utc)
SUMMARY_HEAD = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<style>
body { max-width: 62rem; margin: 2rem auto; padding: 0 1rem; font: 10pt/1.45 system-ui, sans-serif; color: #141b24 }
h2 { margin: 1.6em 0 0.4em; font-size: 12pt; break-after: avoid }
p { margin: 0.3em 0; overflow-wrap: anywhere }
table { width: 100%; border-collapse: collapse }
th, td { padding: 0.25em 1em 0.25em 0; border-bottom: 1px solid #c5ccd6; text-align: left; vertical-align: top }
td { unicode-bidi: isolate; max-width: 22rem; overflow-wrap: break-word }
tr { break-inside: avoid }
</style>"""


class Wrong(Exception):
    """An audit proof or export failed verification because it is inconsistent. The message says where."""


class Unchecked(Exception):
    """An audit proof or export could not be checked at all, so its validity is unknown. The message says why."""


class Unproved(Exception):
    """A bundle is consistent, but its sign-off or its completeness is not proved. The message is the whole report."""


class Chain:
    """The audit log's seals, in order. Each is packed into 88 bytes, because an export may contain millions."""

    def __init__(self):
        self.numbers, self.counts, self.hashes = array.array("Q"), array.array("Q"), bytearray()

    def add(self, seal, entries, total, root, chained):
        if len(root) != 32:
            raise Wrong(f"the root of seal {seal} is no hash")
        self.numbers.append(seal)
        self.counts.extend((entries, total))
        self.hashes += root + chained

    def get(self, seal):
        """Return a seal's entry count, running total, root and chained hash, or None if it is not in the chain."""
        at = bisect.bisect_left(self.numbers, seal)
        if at == len(self.numbers) or self.numbers[at] != seal:
            return None
        both = bytes(self.hashes[64 * at : 64 * at + 64])
        return self.counts[2 * at], self.counts[2 * at + 1], both[:32], both[32:]


class ZipInPieces(io.BufferedReader):
    """A ZIP file reader that rejects reads over 1 MiB, so that a huge central directory cannot exhaust memory."""

    def read(self, size=-1):
        if size is not None and size > MAX_BYTES:
            raise Unchecked("the ZIP's list of files is larger than 1 MiB")
        return super().read(size)


class Files:
    """The files of an export, in a ZIP or a folder, at its top or in the one folder that has a manifest.

    `members` has a pair of a path and a size for each file, and `opens` opens such a path.
    """

    def __init__(self, members, opens):
        members = [(path.replace("\\", "/"), path, size) for path, size in members]
        members = [one for one in members if not (one[0].endswith("/") or CLUTTER.search(one[0]))]
        tops = {name[: -len("manifest.json")] for name, _, _ in members if name.split("/")[-1] == "manifest.json"}
        if not tops:
            raise Wrong("this is no export and no bundle: it has no manifest.json. If it holds a ZIP, check that ZIP")
        if len(tops) > 1:
            raise Unchecked("it holds several exports or bundles: check each of their folders on its own")
        top, self.members, self.opens = tops.pop(), {}, opens
        for name, path, size in members:
            inside = name[len(top) :] if name.startswith(top) else "../" + name
            if inside in self.members:
                raise Wrong(f"the ZIP has two files named {inside}")
            self.members[inside] = path, size

    def member(self, name):
        if name not in self.members:
            raise Wrong(f"{name} is missing")
        return self.members[name]

    def open(self, name):
        return self.opens(self.member(name)[0])


def blocks_of(file):
    return iter(lambda: file.read(1 << 16), b"")


def text_of(file, name, most):
    """Read and decode a UTF-8 or UTF-16 file, with or without a byte order mark, and normalise its line endings."""
    data = b"".join(itertools.islice(blocks_of(file), (most >> 16) + 1))
    if len(data) > most:
        raise Unchecked(f"{name} is larger than {most // MIB} MiB")
    encoding = "utf-8"
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        encoding = "utf-16"
    elif data[:2].count(0) == 1:
        encoding = "utf-16-le" if data[0] else "utf-16-be"
    return data.decode(encoding).lstrip("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def read_file(path, most=MAX_BYTES):
    with open(path, "rb") as file:
        return text_of(file, path, most)


def json_of(text, name, first_line=1):
    """Parse JSON within the size and depth limits. `first_line` offsets the line numbers in error messages."""
    if len(text) > MAX_VALUES or text.count("[") + text.count("{") > MAX_DEPTH:
        if sum(map(text.count, ",[{")) > MAX_VALUES or text.count('"') > 4 * MAX_VALUES:
            raise Unchecked(f"{name} has more than {MAX_VALUES:,} values")
        bare = STRING.sub("", text.replace("\\\\", "").replace('\\"', ""))
        steps = (1 if found.group() in "[{" else -1 for found in re.finditer(r"[\[\]{}]", bare))
        if any(depth > MAX_DEPTH for depth in itertools.accumulate(itertools.islice(steps, 2 * MAX_VALUES))):
            raise Unchecked(f"{name} is nested deeper than {MAX_DEPTH} levels")
    try:
        return json.loads(text)
    except json.JSONDecodeError as error:
        line = first_line + error.lineno - 1
        raise Wrong(f"{name} is not valid JSON at line {line}, column {error.colno}") from None


def lines_of(archive, name):
    """Yield each parsed line of the JSON Lines file `name` among the Files `archive`."""
    with archive.open(name) as file:
        lines = io.BufferedReader(file, 1 << 16)
        for number, line in enumerate(iter(lambda: lines.readline(MAX_BYTES + 1), b""), 1):
            if len(line) > MAX_BYTES:
                raise Unchecked(f"line {number} of {name} is longer than 1 MiB")
            yield json_of(line.decode().rstrip("\n"), name, number)


def sha256(data):
    return hashlib.sha256(data).digest()


def leaf_of(entry):
    """Return an audit entry's Merkle leaf hash (RFC 6962), computed over a label and all of the entry's fields."""
    # The input is 0x00, the label, and each field: length-prefixed, or 0x00 for null.
    names = NAMES if "os_user" in entry else FORMER_NAMES
    if not isinstance(entry, dict) or set(entry) != set(names):
        raise Wrong("an entry does not have the fields of format 1")
    parts = [b"\x00fencewatch/entry/1"]
    for name in names:  # in a fixed order, because JSON tools may reorder keys
        value = entry[name]
        if value is None:
            parts.append(b"\x00")
        elif isinstance(value, str):
            octets = value.encode()
            parts.append(b"\x01" + len(octets).to_bytes(4, "big") + octets)
        else:
            raise Wrong(f"field {name} of entry {entry['entry_id']} is no text")
    return sha256(b"".join(parts))


def root_of(leaf, place, size, path):
    """Compute the Merkle root from a leaf and its inclusion path. `place` is the leaf's 1-based index."""
    if not isinstance(place, int) or not 1 <= place <= size:
        raise Wrong("a place lies outside its batch")
    node, index, rest = leaf, place - 1, [bytes.fromhex(sibling) for sibling in path]
    while size > 1:
        if index % 2 or index + 1 < size:
            if not rest:
                raise Wrong("a path is too short")
            other = rest.pop(0)
            node = sha256(b"\x01" + other + node) if index % 2 else sha256(b"\x01" + node + other)
        index, size = index // 2, (size + 1) // 2
    if rest:
        raise Wrong("a path is too long")
    return node


def chained_of(previous, seal, entries, total, root):
    """Compute a seal's chained hash, which depends on all earlier seals through `previous`."""
    numbers = b"".join(number.to_bytes(8, "big") for number in (seal, entries, total))
    return sha256(previous + numbers + root)


def check_entry(line, seals):
    """Verify an audit entry's Merkle inclusion proof against `seals`, and its reason text against its salted hash."""
    name = f"entry {line['entry'].get('entry_id')}"
    text = line.get("text")
    if text is not None:
        salt, words = bytes.fromhex(text["salt"]), f"{text['reason']}\x01{text['evidence']}".encode()
        # A longer salt could swallow the reason's first words.
        if len(salt) != 32 or sha256(salt + words).hex() != line["entry"].get("text_hash"):
            raise Wrong(f"{name}: the reason or the evidence is not what was written")
    seal = seals.get(line["seal"])
    if seal is None:
        raise Wrong(f"{name}: seal {line['seal']} is not part of the chain")
    entries, _, root, _ = seal
    if line["of"] != entries:
        raise Wrong(f"{name}: its batch has {entries} entries, not {line['of']}")
    if root_of(leaf_of(line["entry"]), line["place"], entries, line["path"]) != root:
        raise Wrong(f"{name} is not the one that seal {line['seal']} sealed")


def chain_of(document, chain):
    """Verify that each seal follows from the one before. Return (a Chain, a description of any database restores)."""
    seals, before, last = Chain(), bytes.fromhex(document["previous"]), None
    restores = document.get("restores", ())
    after_gap = {line["seal"] for line in restores if facts_of(line).get("last_seal") == line["seal"] - 1}
    for seal, entries, total, root in chain:
        follows = last is None or seal == last[0] + 1 or (seal in after_gap and seal > last[0])
        if not follows or (last is not None and total != last[1] + entries):
            raise Wrong(f"seal {seal} does not follow from the seal before it")
        before = chained_of(before, seal, entries, total, bytes.fromhex(root))
        seals.add(seal, entries, total, bytes.fromhex(root), before)
        last = seal, total
    return seals, "".join(check_restore(line, seals) for line in restores)


def facts_of(line):
    """Return the details (the JSON field `subject`) of an audit entry that records a database restore."""
    if line["entry"]["verb"] not in ("restored", "seals_lost"):
        raise Wrong(f"entry {line['entry']['entry_id']} records no restore")
    return json_of(line["entry"]["subject"], "the subject of a restore")


def check_restore(line, seals):
    """Verify an audit entry that records a database restore, and return its description, preceded by a newline."""
    check_entry(line, seals)
    return "\n" + restore_words(line)


def restore_words(line):
    facts = facts_of(line)
    words = LOST_SEALS if "last_seal" in facts else LOST_PERIOD if facts.get("lost_since") else LOSSLESS
    return printable(f"entry {line['entry']['entry_id']}: {words.format_map(facts)}")


def read_signed(text):
    """Split a signed note (a text followed by signature lines) into its body, the body's lines and its signatures."""
    body, _, signed = text.partition("\n\n")
    pairs = [line[len(DASH) :].partition(" ") for line in signed.splitlines() if line.startswith(DASH)]
    return body + "\n", body.split("\n"), [(name, base64.b64decode(encoded)) for name, _, encoded in pairs]


def signed_by(note, key):
    """Return True if a signed text, as parsed by `read_signed`, carries a valid signature of the public key `key`."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    (body, lines, signatures), (name, mark, raw) = note, key
    for signer, octets in signatures:
        if signer == name == lines[0] and octets[:4] == mark:
            try:
                Ed25519PublicKey.from_public_bytes(raw).verify(octets[4:], body.encode())
            except InvalidSignature:
                continue
            return True
    return False


def read_note(note):
    """Return the fields of a signed checkpoint. Raise Wrong if its chained hash does not match its other fields."""
    lines = note[1]
    fields = dict(line.split(" ", 1) for line in lines[2:] if " " in line)
    if len(lines) != 2 + len(SEAL_FIELDS) or lines[1] != SEAL or tuple(fields) != SEAL_FIELDS:
        raise Wrong("the note is no checkpoint of format 2")
    numbers = (int(fields[name]) for name in SEAL_FIELDS[:3])
    found = chained_of(bytes.fromhex(fields["previous"]), *numbers, bytes.fromhex(fields["root"]))
    if found.hex() != fields["chained"]:
        raise Wrong("the note contradicts itself")
    return fields


def check_note(text, keys):
    """Parse a signed audit checkpoint into its fields. Unless `keys` is None, verify that one of them signed it."""
    note = read_signed(text)
    fields = read_note(note)
    if keys is not None and not any(signed_by(note, key) for key in keys):
        raise Wrong("the checkpoint is signed by none of the given keys")
    return fields


def read_key(line):
    """Parse a public key line, `name+key id+base64 key`, into its three parts."""
    name, _, rest = line.strip().partition("+")
    mark, _, encoded = rest.partition("+")
    try:
        raw = base64.b64decode(encoded, validate=True)
        if raw[:1] == b"\x01" and len(raw) == 33 and sha256(name.encode() + b"\n" + raw)[:4].hex() == mark:
            return name, bytes.fromhex(mark), raw[1:]
    except (binascii.Error, ValueError):
        pass
    raise Unchecked("a given key is no public line name+mark+key, or is damaged")


def trimmed(text):
    return [line.strip() for line in text.strip().split("\n")]


def keys_of(options):
    """Return the trusted public keys from the command-line options, including their rotated successors."""
    try:
        listed = [line for path in options.keys for line in trimmed(read_file(path))]
        rotations = ["\n".join(trimmed(read_file(path))) for path in options.rotation]
    except UnicodeError:
        raise Unchecked("a file of keys or of a rotation is no text: save it as UTF-8") from None
    lines = [*options.key, *(line for line in listed if line and not line.startswith("#"))]
    if not lines:
        advice = "`fencewatch audit key` prints it for whoever runs Fencewatch"
        raise Unchecked(f"no public key was given: --key LINE or --keys FILE, or --without-signature. {advice}")
    try:
        import cryptography  # noqa: F401
    except ImportError:
        advice = "pip install cryptography, or --without-signature"
        raise Unchecked(f"the package cryptography, which checks signatures, is missing: {advice}") from None
    return with_successors([read_key(line) for line in lines], rotations)


def with_successors(keys, rotations):
    """Extend the trusted public `keys` with the keys that have replaced them, and return the list.

    Each text in `rotations` announces one replacement, and must be signed by both the old key and the new one.
    """
    unread = [read_signed(text) for text in rotations]
    while True:
        for note in unread:
            lines = note[1]
            fields = dict(line.split(" ", 1) for line in lines[2:] if " " in line)
            if lines[1:2] != ["fencewatch-key-rotation 1"] or not {"from", "to"} <= set(fields):
                raise Unchecked("a file of --rotation holds no rotation of keys")
            old, new = read_key(fields["from"]), read_key(fields["to"])
            if old in keys:
                if old[0] != new[0] or not all(signed_by(note, key) for key in (old, new)):
                    raise Wrong("a rotation of keys is not signed by both keys")
                keys.append(new)
                unread.remove(note)
                break
        else:
            return keys


def require_in_chain(fields, seals):
    """Return a published checkpoint's seal number. Raise Wrong if `seals` lacks that seal or has a different hash."""
    seal = int(fields["seal"])
    found = seals.get(seal)
    if found is None:
        raise Wrong(f"the chain does not lead to seal {seal}, which was published")
    if (found[1], found[3]) != (int(fields["entries-total"]), bytes.fromhex(fields["chained"])):
        raise Wrong(f"seal {seal} differs from the published one")
    return seal


def check_proof(document, keys):
    """Verify a JSON document that proves that an entry is in the audit log. Return the result as a sentence."""
    if document.get("format") != "fencewatch-proof 1":
        raise Wrong("this is no proof of format 1")
    seals, told = chain_of(document, document["chain"])
    check_entry(document, seals)
    number = printable(document["entry"]["entry_id"])
    if document.get("note") is None:
        if keys is not None:
            raise Unchecked("the document holds no signed checkpoint yet: take it again later, or --without-signature")
        return f"entry {number} is in seal {document['seal']}; no published checkpoint confirms this chain{told}"
    seal = require_in_chain(check_note(document["note"], keys), seals)
    if seal < document["seal"]:
        raise Wrong(f"entry {number} is in seal {document['seal']}, which is later than the checkpoint")
    signed = "signed" if keys is not None else "whose signature was not checked"
    return f"entry {number} is in seal {document['seal']}, and so in the checkpoint of seal {seal}, {signed}{told}"


def subject_of(entry):
    found = json_of(entry["subject"] or "{}", f"the subject of entry {entry['entry_id']}")
    return found if isinstance(found, dict) else {}


def time_of(entry):
    return EPOCH + datetime.timedelta(microseconds=int(entry["at"]))


def months_of(period):
    """Return the months of a period such as `2026-11` or `2026-Q4`."""
    if not re.fullmatch(r"[0-9]{4}-(0[1-9]|1[0-2]|Q[1-4])", period):
        raise Wrong(f"{period} is no month and no quarter")
    if period[5] != "Q":
        return [period]
    return [f"{period[:4]}-{3 * int(period[6]) - back:02}" for back in (2, 1, 0)]


def kind_of(entry):
    """Return the kind of exception that an audit entry is, or None for a routine entry."""
    verb = entry["verb"]
    if entry["outcome"] != "applied":
        return {"refused": "refusals", "undecidable": "undecidable"}.get(entry["outcome"])
    if verb in DESTRUCTIVE and "effective_at" in subject_of(entry):
        return "destruction"
    if verb in OVERRIDES_WITH:
        return "overrides" if OVERRIDES_WITH[verb] & subject_of(entry).keys() else None
    if verb == "verdict":
        facts = subject_of(entry)
        hinted = entry["second_person"] is not None and facts.get("verdict") not in (None, "did_not_happen")
        return "verdicts" if facts.get("against_system", hinted) is True else None
    return KIND_OF_VERB.get(verb)


def who_of(entry):
    """Return the user whose action an entry is. Its `actor` sent the last form, and may only have approved it."""
    is_of_one_item = entry["op_digest"] is not None and entry["batch"] is None
    if entry["second_person"] is not None and is_of_one_item and entry["verb"] not in ("agree", "decline", "withdraw"):
        return entry["second_person"]
    return entry["actor"]


def table(headings, rows):
    def row(tag, cells):
        shown = (f"{cell:,}" if isinstance(cell, int) else cell for cell in cells)
        return "<tr>" + "".join(f"<{tag}>{html.escape(cell)}</{tag}>" for cell in shown) + "</tr>"

    body = [row("td", cells) for cells in rows]
    return ["<table><thead>", row("th", headings), "</thead>", *body, "</table>"] if body else paragraphs("None.")


def paragraphs(*texts):
    return [f"<p>{html.escape(text)}</p>" for text in texts if text]


class Review:
    """The figures of a bundle. Fencewatch writes the summary from them, and this script writes it again to compare.

    `lines` has the period's marks and sign-offs. Pass each of the period's entries to `add`. A bundle of all
    tenants has the original of each copy of an entry, so there a copy is an exception only for its own tenant.
    """

    def __init__(self, period, lines, of_all_tenants=False, bundle_format=BUNDLE):
        self.period, self.months, self.of_all_tenants = period, months_of(period), of_all_tenants
        self.who_of = who_of if bundle_format == BUNDLE else lambda entry: entry["actor"]
        self.sign_offs = [(line, subject_of(line["entry"])) for line in lines if line["entry"]["verb"] == "sign_off"]
        self.marks = [(line, subject_of(line["entry"])) for line in lines if line["entry"]["verb"] == "mark_entry"]
        self.signed_seals = sorted({facts["seal"] for _, facts in self.sign_offs})
        self.people = {line["entry"]["actor"] for line in lines}
        self.actions, self.kinds, self.by_seal, self.signed = (collections.Counter() for _ in range(4))
        self.exceptions, self.entries, self.doubled = [], 0, set()
        self.first_marks = {str(facts["entry"]): int(line["entry"]["entry_id"]) for line, facts in self.marks[::-1]}
        self.first_marks_of = collections.defaultdict(collections.Counter)  # of exceptions, by the keys of `signed`

    def add(self, line):
        entry = line["entry"]
        own_kind, month = kind_of(entry), f"{time_of(entry):%Y-%m}"
        kind = None if own_kind and self.of_all_tenants and "copy_of" in subject_of(entry) else own_kind
        self.entries += 1
        self.people.add(self.who_of(entry))
        self.actions[self.who_of(entry), entry["verb"], kind] += 1
        self.by_seal[line["seal"]] += 1
        for tenant in {None, entry["tenant_digest"]}:
            key = tenant, month, bisect.bisect_left(self.signed_seals, line["seal"])
            self.signed[key] += 1
            if own_kind if tenant else kind:
                self.first_marks_of[key][self.first_marks.get(entry["entry_id"], math.inf)] += 1
        if kind == "doubles":
            self.doubled.add(entry["op_digest"])
        if kind:
            self.kinds[kind] += 1
            if self.kinds[kind] <= EXCEPTIONS_LISTED:
                self.exceptions.append((kind, {**line, "entry": {**entry, "subject": None}, "path": None}))

    def sealed_by(self, seal, tenant, month):
        """Count the entries of a month and a tenant (None: all) up to a seal that a sign-off names."""
        return sum(self.signed[tenant, month, at] for at in range(self.signed_seals.index(seal) + 1))

    def entries_of(self, tenant, month):
        """Count the entries of a month and a tenant (None: all), whenever they were sealed."""
        return sum(self.signed[tenant, month, at] for at in range(len(self.signed_seals) + 1))

    def unmarked(self, sign_off=None):
        """Return `14 of 15 exceptions`: those without a mark when `sign_off` was given, or else in the whole bundle."""
        tenant, months, last, before = None, self.months, len(self.signed_seals), math.inf
        if sign_off:
            entry, facts = sign_off["entry"], subject_of(sign_off["entry"])
            tenant, months, before = entry["tenant_digest"], facts["by_month"], int(entry["entry_id"])
            last = self.signed_seals.index(facts["seal"])
        keys = itertools.product([tenant], months, range(last + 1))
        counts = [one for key in keys for one in self.first_marks_of.get(key, {}).items()]
        unmarked = sum(count for first_mark, count in counts if first_mark >= before)
        return f"{unmarked:,} of {sum(count for _, count in counts):,} exceptions"

    def summary(self, manifest):
        """Return the printable summary as an HTML document."""
        is_first_format = manifest["format"] == FIRST_BUNDLE

        def who(actor):
            return "commands and processes" if actor is None else name_of(actor, manifest)

        def facts_in(line):
            entry = line["entry"]
            return entry["entry_id"], f"{time_of(entry):%Y-%m-%d %H:%M}", who(self.who_of(entry))

        def words(line):
            absent = "(erased)" if is_first_format else "(erased or withheld)"
            return line["text"]["reason"] if line["text"] else absent if line["entry"]["text_hash"] else ""

        signed = []
        for line, facts in self.sign_offs:
            number, at, name = facts_in(line)
            signed += paragraphs(
                f"{name} signed off {facts['of']} for {tenant_of(line['entry']['tenant_digest'], manifest)} at {at}"
                f" (entry {number}, {'in seal ' + str(line['seal']) if line['seal'] else 'not sealed yet'})."
                f" Entries: {facts['entries']:,}. The reviewer's own: {facts['own_entries']:,}."
                f" Still to follow up then: {facts['follow_ups']:,}.",
                not is_first_format and f"Not marked then: {self.unmarked(line)} in this bundle.",
                f"It covers the log up to seal {facts['seal']}, whose chained hash is {facts['chained']}.",
                words(line) and f"Note: {words(line)}",
            )
        actions = {}
        for (actor, verb, kind), entries in self.actions.items():
            actions.setdefault((who(actor), verb), collections.Counter())[kind] += entries
        by_action = [
            (
                *key,
                sum(counts.values()),
                ", ".join(f"{KINDS[kind]}: {counts[kind]:,}" for kind in KINDS if counts[kind]),
            )
            for key, counts in sorted(actions.items(), key=lambda one: (one[1][None] - sum(one[1].values()), one[0]))
        ]
        newest = {str(facts["entry"]): facts["mark"].replace("_", " ") for _, facts in self.marks}
        listed = [
            (
                KINDS[kind],
                *facts_in(line),
                line["entry"]["verb"],
                words(line),
                newest.get(line["entry"]["entry_id"], ""),
            )
            for kind, line in sorted(self.exceptions, key=lambda one: list(KINDS).index(one[0]))
        ]
        marks = [
            (str(facts["entry"]), facts["mark"].replace("_", " "), *facts_in(line)[1:], words(line))
            for line, facts in self.marks
        ]
        tenants = tenants_of(manifest)
        columns = [kind for kind in KINDS if kind not in LATER_KINDS or self.kinds[kind]]
        doubles = self.kinds["doubles"]
        cases = {**self.kinds, "doubles": doubles if is_first_format else len(self.doubled)}
        title = html.escape(f"Audit review {self.period}")
        parts = [
            SUMMARY_HEAD,
            f"<title>{title}</title>",
            f"<h1>{title}</h1>",
            *paragraphs(
                f"Tenants: {', '.join(tenant_of(one, manifest) for one in tenants)}. Entries: {self.entries:,}."
                " Times are UTC.",
                manifest["database"] and f"Database: {manifest['database']}. Other databases have logs of their own.",
                f"Downloaded by {manifest['by']['name']} at {manifest['began'][:16].replace('T', ' ')}."
                f" Reason: {manifest['reason']}",
                not self.has_ended(manifest) and "The period had not ended.",
                manifest["note"] is None and "No seal was ever published, so no signature protects these entries.",
                *(restore_words(line) for line in manifest.get("restores", ())),
                "This page proves nothing by itself. check_audit.py checks it against the entries and their seals.",
            ),
            "<h2>Sign-offs</h2>",
            *(signed or paragraphs("Not signed off.")),
            "<h2>Exceptions</h2>",
            *table([KINDS[kind] for kind in columns], [[cases.get(kind, 0) for kind in columns]]),
            *paragraphs(
                cases["doubles"] != doubles and f"The double effects have {doubles:,} entries.",
                not is_first_format and f"Not marked: {self.unmarked()}.",
            ),
            "<h2>By person and action</h2>",
            *table(("Who", "Action", "Entries", "Exceptions"), by_action),
            "<h2>Marks</h2>",
            *table(("Entry", "Mark", "When", "By", "Note"), marks),
            "<h2>Each exception</h2>",
            *paragraphs(len(listed) < sum(self.kinds.values()) and f"The first {EXCEPTIONS_LISTED} of each kind."),
            *table(("Kind", "Entry", "When", "Who", "Action", "Reason", "Mark"), listed),
            "<h2>Rights</h2>",
            *paragraphs("rights.csv lists who had which right during the period."),
        ]
        return "\n".join([*parts, "</html>", ""])

    def has_ended(self, manifest):
        return manifest["began"][:7] > self.months[-1]


def name_of(actor, manifest):
    name = manifest["names"].get(actor)
    return f"{name} (user {actor})" if name else f"user {actor}"


def tenants_of(manifest):
    return [None] if manifest["tenants"] == "every" else manifest["tenants"]


def tenant_of(digest, manifest):
    return "all tenants" if digest is None else f"{manifest['labels'].get(digest, 'tenant')} ({digest[:12]})"


def read_review(archive, manifest, seals):
    """Verify a bundle's marks, sign-offs and entries. Return (a Review, the number of entries without their text)."""

    def require_in_scope(entry):
        if manifest["tenants"] != "every" and entry["tenant_digest"] not in manifest["tenants"]:
            raise Wrong(f"entry {entry['entry_id']} is of another tenant than the bundle")

    lines, last, months = [], 0, set(months_of(manifest["period"]))
    for line in lines_of(archive, "review.jsonl"):
        entry, facts = line["entry"], subject_of(line["entry"])
        if line["seal"] is not None:
            check_entry(line, seals)
        require_in_scope(entry)
        about = {"mark_entry": [facts.get("month")], "sign_off": facts.get("by_month", ())}.get(entry["verb"], ())
        if entry["outcome"] != "applied" or months.isdisjoint(about) or int(entry["entry_id"]) <= last:
            raise Wrong(f"entry {entry['entry_id']} is repeated, or is no mark and no sign-off of {manifest['period']}")
        last = int(entry["entry_id"])
        lines.append(line)
    review = Review(manifest["period"], lines, manifest["tenants"] == "every", manifest["format"])
    before, erased = (0, 0), 0
    for line in lines_of(archive, "entries.jsonl"):
        entry = line["entry"]
        check_entry(line, seals)
        require_in_scope(entry)
        if f"{time_of(entry):%Y-%m}" not in months:
            raise Wrong(f"entry {entry['entry_id']} is not of {review.period}")
        if (int(entry["at"]), int(entry["entry_id"])) <= before:
            raise Wrong(f"entry {entry['entry_id']} is repeated or out of order")
        before = int(entry["at"]), int(entry["entry_id"])
        erased += entry["text_hash"] is not None and line["text"] is None
        review.add(line)
    if review.entries != manifest["rows"]:
        raise Wrong(f"the bundle has {review.entries} entries, its manifest says {manifest['rows']}")
    return review, erased


def check_sign_off(line, facts, review, seals):
    """Verify that a sign-off names a seal of the chain, and that the entries and marks that it counted are there."""
    number, tenant = line["entry"]["entry_id"], line["entry"]["tenant_digest"]
    seal = seals.get(facts["seal"])
    if seal is None or seal[3].hex() != facts["chained"]:
        raise Wrong(f"the sign-off (entry {number}) was given for another seal {facts['seal']} than the bundle has")
    for month in sorted(set(review.months) & set(facts["by_month"])):
        signed, found = facts["by_month"][month], review.sealed_by(facts["seal"], tenant, month)
        if found != signed["entries"]:
            raise Wrong(f"the sign-off (entry {number}) covers {signed['entries']} entries of {month}, not {found}")
        marks = sum(
            about["month"] == month
            and tenant in (None, mark["entry"]["tenant_digest"])
            and int(mark["entry"]["entry_id"]) < int(number)
            for mark, about in review.marks
        )
        if marks < signed["marks"]:
            raise Wrong(f"the sign-off (entry {number}) followed {signed['marks']} marks of {month}, not {marks}")


def check_whole_seals(archive, review, seals):
    """Verify that a bundle of all tenants has every entry of its seals, with the help of the neighbouring entries.

    Return the first and the last of these seals, or None unless they reach from before the period to after it.
    """
    counts, before, sides = collections.Counter(review.by_seal), (0, 0), set()
    for line in lines_of(archive, "neighbours.jsonl"):
        check_entry(line, seals)
        month = f"{time_of(line['entry']):%Y-%m}"
        if month in review.months or (line["seal"], line["place"]) <= before:
            raise Wrong(f"entry {line['entry']['entry_id']} is repeated, or is an entry of {review.period}")
        before = line["seal"], line["place"]
        counts[line["seal"]] += 1
        sides.add("before" if month < review.months[0] else "after")
    if not counts:
        return None
    first, last = min(counts), max(counts)
    for number in seals.numbers:
        if first <= number <= last and counts[number] != seals.get(number)[0]:
            raise Wrong(f"seal {number} has {seals.get(number)[0]} entries, and the bundle {counts[number]} of them")
    is_first_of_log = seals.get(first)[0] == seals.get(first)[1]
    return (first, last) if "after" in sides and ("before" in sides or is_first_of_log) else None


def hash_of(file):
    digest = hashlib.sha256()
    with file:
        for block in blocks_of(file):
            digest.update(block)
    return digest.hexdigest()


def hash_of_manifest(manifest):
    """Hash a bundle's manifest by its content, whatever its layout and the order of its keys."""
    return sha256(json.dumps(manifest, sort_keys=True).encode())


def json_in(archive, name):
    with archive.open(name) as file:
        return json_of(text_of(file, name, MAX_DOCUMENT_BYTES), name)


def check_receipt(archive, manifest, keys):
    """Verify the audit entry that has the hash of the manifest. Return (its id, True if a checkpoint covers it)."""
    receipt = json_in(archive, RECEIPT)
    entry = receipt["entry"]
    if receipt["note"] is not None:
        check_proof(receipt, keys)
    if (entry["verb"], entry["batch"], entry["outcome_reason"]) != ("end_export", manifest["export"], None):
        raise Wrong(f"{RECEIPT} is not the receipt of this bundle")
    if subject_of(entry)["sha256"] != hash_of_manifest(manifest).hex():
        raise Wrong(f"the bundle was changed after its download: entry {entry['entry_id']} has another manifest's hash")
    return entry["entry_id"], receipt["note"] is not None


def has_its_checker(archive, manifest):
    """Return True if the bundle's copy of this script is the downloaded one, or the one that is running."""
    found = CHECKER in archive.members and hash_of(archive.open(CHECKER))
    return found == manifest["checker"] or found == hash_of(io.FileIO(__file__))


def unsigned_parts(review, manifest, sign_offs, *, has_all):
    """Yield a sentence for each month and tenant of a bundle whose entries `sign_offs` do not all count.

    A month without entries needs no sign-off if the bundle is known by other means to lack none (`has_all`).
    """
    counted = {}
    for line, facts in sign_offs:
        for month, figures in facts["by_month"].items():
            key = line["entry"]["tenant_digest"], month
            counted[key] = max(figures["entries"], counted.get(key, 0))
    for tenant, month in itertools.product(tenants_of(manifest), review.months):
        found, name = review.entries_of(tenant, month), f"{month} for {tenant_of(tenant, manifest)}"
        if (tenant, month) not in counted:
            if found or not has_all:
                yield f"{name} is not signed off"
        elif found > counted[tenant, month]:
            yield f"{found - counted[tenant, month]} entries of {name} arrived after the sign-off: sign off again"


def other_sign_offs(manifest):
    """Say which sign-offs the bundle needs, since another auditor may see its period as signed off."""
    if manifest["tenants"] == "every":
        return "this bundle needs a sign-off for all tenants: those for single tenants do not count for it"
    names = ", ".join(tenant_of(one, manifest) for one in tenants_of(manifest))
    return f"this bundle needs its tenants' own sign-offs, for {names}: one for all tenants does not count for it"


def check_bundle(archive, manifest, seals, covered, keys):
    """Verify a review's evidence bundle, whose checkpoint is seal `covered`. Return (is it proved, the report's lines).

    It is proved if signed sign-offs count all its entries, and a signed receipt covers its files.
    """
    if manifest["format"] not in (BUNDLE, SECOND_BUNDLE, FIRST_BUNDLE):
        raise Unchecked(f"this script knows no bundle of the format {manifest['format']}: use a newer one")
    if set(manifest["files"]) != set(BUNDLE_FILES):
        raise Wrong("the manifest does not list the files of a bundle")
    review, absent = read_review(archive, manifest, seals)
    for line, facts in review.sign_offs:
        check_sign_off(line, facts, review, seals)
    whole = check_whole_seals(archive, review, seals) if manifest["tenants"] == "every" else None
    if sha256(review.summary(manifest).encode()).hex() != manifest["files"]["summary.html"]["sha256"]:
        raise Wrong("summary.html does not say what the entries say")
    has_receipt = manifest["format"] != FIRST_BUNDLE or RECEIPT in archive.members
    receipt, is_receipt_published = check_receipt(archive, manifest, keys) if has_receipt else (None, False)

    def is_published(seal):
        return seal is not None and covered is not None and seal <= covered

    whole = whole if whole and is_published(whole[1]) else None
    waiting = sum(entries for seal, entries in review.by_seal.items() if not is_published(seal))
    waiting += sum(not is_published(line["seal"]) for line, _ in review.marks + review.sign_offs)
    unsigned = list(
        unsigned_parts(review, manifest, review.sign_offs, has_all=has_receipt or whole)
        if review.sign_offs
        else [f"{review.period} is not signed off"]
    )
    gaps = [
        covered is None and "no seal was ever published, so no signature protects the bundle",
        keys is None and "the signature was not checked: give the public key",
        *unsigned,
        waiting and f"{waiting} entries, marks or sign-offs are in no signed seal yet: download the bundle again",
    ]
    if has_receipt:
        gaps += [
            not is_receipt_published
            and f"the receipt was not signed during the download: later, save the proof of entry {receipt} as {RECEIPT}",
            not has_its_checker(archive, manifest) and f"{CHECKER} is missing from the bundle, or was changed",
        ]
    else:
        gaps += [
            # Otherwise, removing the receipt would pass a bundle off as one of the first format.
            any("unmarked" in facts for _, facts in review.sign_offs)
            and "this sign-off needs a bundle with a receipt: download it from an upgraded dashboard",
            manifest["tenants"] == "every" and not whole and "no signed seals span the whole period",
        ]
    gaps = [gap for gap in gaps if gap]
    details = [
        *(f"not proved: {gap}" for gap in gaps[1:20]),
        *findings(review, manifest, whole, is_published),
        *([other_sign_offs(manifest)] if unsigned else []),
        *limits(archive, manifest, absent, has_receipt),
    ]
    if gaps:
        return False, [f"NOT PROVED: {gaps[0]}. Nothing in the bundle contradicts its seals.", *details]
    named = manifest if has_receipt else {"labels": {}}  # without a receipt, anybody could have written the labels
    where = f" in the database {manifest['database']}" if has_receipt and manifest["database"] else ""
    verdict = (
        f"PROVED: {review.period} is signed off and complete for"
        f" {', '.join(tenant_of(one, named) for one in tenants_of(manifest))}{where}, with {review.entries:,} entries."
        f" Not marked: {review.unmarked()}."
    )
    unchanged = f"every file is as it was downloaded, by the hash in entry {receipt}"
    signed = f"the checkpoint of seal {covered} is signed by a given key"
    return True, [verdict, signed, *([unchanged] if has_receipt else []), *details]


def findings(review, manifest, whole, is_published):
    """Yield a line for each part of a bundle that fits its seals."""
    yield f"{review.period}: {review.entries} entries are as they were sealed, and the summary matches them"
    for line, facts in review.sign_offs:
        entry = line["entry"]
        yield (
            f"the sign-off of {facts['of']} by {name_of(entry['actor'], manifest)}"
            f" for {tenant_of(entry['tenant_digest'], manifest)}"
            f" {'is bound to' if is_published(line['seal']) else 'is in no signed seal, and names'} seal {facts['seal']};"
            f" not marked then: {review.unmarked(line)}"
        )
    if whole:
        yield f"no entry is missing from seals {whole[0]} to {whole[1]}, which span the period"


def limits(archive, manifest, absent, has_receipt):
    """Yield a line for each thing that even a proved bundle does not show. `absent` entries lack their reason."""
    if manifest["database"]:
        others = ", ".join(manifest.get("other_databases", ())) or "the others"
        yield f"limit: this is only the log of the database {manifest['database']}: ask for the bundles of {others} too"
    if manifest["tenants"] != "every":
        yield "limit: seals hide other tenants' entries, so completeness rests on the database's count in the sign-off"
    if absent:
        yield f"limit: the reasons of {absent} entries are absent: erased, or {'withheld' if has_receipt else 'left out'}"
    if has_receipt:
        yield f"limit: marks and sign-offs after the download at {manifest['began'][:16]} UTC are not here"
    else:
        yield "limit: later marks and sign-offs may have been left out, because this format has no receipt"
        yield "limit: no seal covers rights.csv, the names of users and tenants, and who downloaded the bundle"
    extra = sorted(set(archive.members) - {*BUNDLE_FILES, "manifest.json", RECEIPT, CHECKER})
    if extra:
        yield f"limit: files that are no part of the bundle: {', '.join(extra[:10])}"


def is_bundle(archive, manifest):
    """Return True if anything shows that these files are a bundle, which must not pass as a mere export."""
    names = {*archive.members, *manifest["files"]}
    return (
        not names.isdisjoint(("summary.html", "review.jsonl", "neighbours.jsonl", RECEIPT))
        or "period" in manifest
        or str(manifest.get("format")).startswith("fencewatch-bundle")
    )


def check_export(archive, keys, needs_bundle=False):
    """Verify the Files of an export or a bundle against the public `keys`, and return the result as text."""
    if archive.member("seals.jsonl")[1] > MAX_SEALS_BYTES:
        raise Unchecked("seals.jsonl is larger than 2 GiB")
    manifest = json_in(archive, "manifest.json")
    for name, listed in manifest["files"].items():
        if hash_of(archive.open(name)) != listed["sha256"]:
            raise Wrong(f"{name} is not the file that was exported")
    seals, told = chain_of(manifest, lines_of(archive, "seals.jsonl"))
    covered = None if manifest["note"] is None else require_in_chain(check_note(manifest["note"], keys), seals)
    if is_bundle(archive, manifest):
        is_proved, lines = check_bundle(archive, manifest, seals, covered, keys)
        report = "\n".join(map(printable, lines)) + told
        if not is_proved:
            raise Unproved(report)
        return report
    if needs_bundle:
        raise Wrong(NO_BUNDLE)
    if covered is None and keys is not None:
        raise Unchecked(
            "the export holds no signed checkpoint, because none was published yet; --without-signature checks the rest"
        )
    if "entries.jsonl" not in manifest["files"]:
        return f"the files are the exported ones; a CSV allows no further check, an export as JSON Lines does{told}"
    rows = later = 0
    for found in lines_of(archive, "entries.jsonl"):
        check_entry(found, seals)
        rows += 1
        later += covered is None or found["seal"] > covered
    if rows != manifest["rows"]:
        raise Wrong(f"the export has {rows} entries, its manifest says {manifest['rows']}")
    waiting = f"; {later} of them in seals later than the checkpoint, which no signature covers yet" if later else ""
    return f"{rows} entries are as they were sealed{waiting}{told}\n{ONLY_AN_EXPORT}"


def check_file(path, keys, needs_bundle=False):
    """Verify a proof, or the ZIP or folder of an export or a bundle. Return the result as text.

    Raises Wrong, Unchecked or, for a bundle, Unproved.
    """
    if os.path.isdir(path):
        return check_export(files_in(path), keys, needs_bundle)
    if os.path.basename(path) in (*BUNDLE_FILES, "manifest.json", RECEIPT):
        raise Unchecked("this is one file of an export or a bundle: name its folder, or the ZIP")
    if not (os.path.isfile(path) and zipfile.is_zipfile(path)):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                if file.read(4) == b"PK\x03\x04":
                    raise Wrong("the ZIP is cut short or damaged: download it again")
        proof = json_of(read_file(path, MAX_DOCUMENT_BYTES), "the proof")
        if needs_bundle:
            raise Wrong(NO_BUNDLE)
        return check_proof(proof, keys)
    with ZipInPieces(io.FileIO(path)) as file, zipfile.ZipFile(file) as archive:
        members = archive.infolist()
        methods = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)  # zipfile enforces the declared sizes only for these
        if any(one.compress_type not in methods or one.flag_bits & 1 for one in members):
            raise Unchecked("the ZIP is encrypted, or packed by another method than an export is: check it unpacked")
        if sum(one.file_size for one in members) > max(MAX_UNPACKED_BYTES, MAX_RATIO * os.path.getsize(path)):
            raise Unchecked(f"the ZIP unpacks to more than 64 MiB, and to more than {MAX_RATIO} times its size")
        return check_export(Files([(one.filename, one.file_size) for one in members], archive.open), keys, needs_bundle)


def files_in(folder):
    """Return the Files of an unpacked export, which may lie up to two folders deeper."""
    members = []
    for place, deeper, names in os.walk(folder):
        inside = os.path.relpath(place, folder)
        if os.sep in inside:
            deeper.clear()
        paths = (os.path.normpath(os.path.join(inside, name)) for name in names)
        members += [
            (path, os.path.getsize(os.path.join(folder, path)))
            for path in paths
            if os.path.isfile(os.path.join(folder, path))
        ]
    return Files(members, lambda path: io.FileIO(os.path.join(folder, path)))


def printable(text):
    return re.sub(r"[^ -~]", "?", str(text))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n", 1)[0].strip())
    parser.add_argument("file", help="a proof, or the ZIP or the unpacked folder of an export or a bundle")
    parser.add_argument("--bundle", action="store_true", help="require a bundle: exit with 1 for an export or a proof")
    parser.add_argument("--key", action="append", default=[], metavar="LINE", help="a public line: name+mark+key")
    parser.add_argument("--keys", action="append", default=[], metavar="FILE", help="a file of public lines")
    parser.add_argument("--rotation", action="append", default=[], metavar="FILE", help="a published key rotation")
    parser.add_argument("--without-signature", action="store_true", help="check everything but the signature")
    options = parser.parse_args()
    try:
        keys = None if options.without_signature else keys_of(options)
        result = check_file(options.file, keys, options.bundle)
    except Wrong as error:
        print(f"DOES NOT FIT: {printable(error)}")
        return 1
    except Unchecked as error:
        print(f"not checked: {printable(error)}")
        return 2
    except Unproved as report:
        sys.stdout.write(f"{report}\n")
        return 3
    except OSError as error:
        print(f"not checked: the file cannot be read: {error.strerror}")
        return 2
    except MemoryError:
        print("not checked: there is too little memory for this file")
        return 2
    except DAMAGED as error:
        print(f"DOES NOT FIT: this is no proof and no export, or it is damaged ({type(error).__name__})")
        return 1
    sys.stdout.write(f"{result}\n")  # in one piece, for a reader that stops after the verdict
    return 0


if __name__ == "__main__":
    sys.exit(main())
