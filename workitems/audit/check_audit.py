#!/usr/bin/env python3
"""
Check entries of a Fencewatch audit log without Fencewatch: from a proof document, or from an exported ZIP.

    python3 check_audit.py proof.json --key 'ops.example/audit+1a2b3c4d+AQ...'
    python3 check_audit.py audit-export.zip --keys keys.txt

Computes each entry's leaf from its fields, the root of its batch from its path, and the chain of seals up to the
checkpoint; then checks the checkpoint's signature. Reports each restore of the database that the document records.
Exit code: 0 everything fits, 1 something does not fit, 2 it could not be checked.
Needs only the standard library, and for signatures the package cryptography.
"""

import argparse
import array
import base64
import binascii
import bisect
import codecs
import hashlib
import io
import itertools
import json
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


class Wrong(Exception):
    """An audit proof or export failed verification because it is inconsistent. The message says where."""


class Unchecked(Exception):
    """An audit proof or export could not be checked at all, so its validity is unknown. The message says why."""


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
    """Yield each parsed line of the JSON Lines file `name` in the ZIP file `archive`."""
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
    if not 1 <= place <= size:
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
        salted = bytes.fromhex(text["salt"]) + f"{text['reason']}\x01{text['evidence']}".encode()
        if sha256(salted).hex() != line["entry"].get("text_hash"):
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
    facts = facts_of(line)
    words = LOST_SEALS if "last_seal" in facts else LOST_PERIOD if facts.get("lost_since") else LOSSLESS
    return "\n" + printable(f"entry {line['entry']['entry_id']}: {words.format_map(facts)}")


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
        raise Unchecked("no public key was given: --key LINE or --keys FILE, or --without-signature")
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
    signed = "signed" if keys is not None else "whose signature was not checked"
    return f"entry {number} is in seal {document['seal']}, and so in the checkpoint of seal {seal}, {signed}{told}"


def check_export(archive, keys):
    """Verify a ZIP export of the audit log against the public `keys`, and return the result as a sentence."""
    if archive.getinfo("seals.jsonl").file_size > MAX_SEALS_BYTES:
        raise Unchecked("seals.jsonl is larger than 2 GiB")
    with archive.open("manifest.json") as file:
        manifest = json_of(text_of(file, "manifest.json", MAX_DOCUMENT_BYTES), "manifest.json")
    for name, listed in manifest["files"].items():
        digest = hashlib.sha256()
        with archive.open(name) as file:
            for block in blocks_of(file):
                digest.update(block)
        if digest.hexdigest() != listed["sha256"]:
            raise Wrong(f"{name} is not the file that was exported")
    seals, told = chain_of(manifest, lines_of(archive, "seals.jsonl"))
    covered = None
    if manifest["note"] is not None:
        covered = require_in_chain(check_note(manifest["note"], keys), seals)
    elif keys is not None:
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
    return f"{rows} entries are as they were sealed{waiting}{told}"


def check_file(path, keys):
    """Verify a file that holds an audit entry's proof or an audit log export. Return the result as a sentence."""
    if not (os.path.isfile(path) and zipfile.is_zipfile(path)):
        return check_proof(json_of(read_file(path, MAX_DOCUMENT_BYTES), "the proof"), keys)
    with ZipInPieces(io.FileIO(path)) as file, zipfile.ZipFile(file) as archive:
        members = archive.infolist()
        methods = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)  # zipfile enforces the declared sizes only for these
        if any(one.compress_type not in methods or one.flag_bits & 1 for one in members):
            raise Unchecked("the ZIP is encrypted, or packed by another method than an export is")
        if sum(one.file_size for one in members) > max(MAX_UNPACKED_BYTES, MAX_RATIO * os.path.getsize(path)):
            raise Unchecked(f"the ZIP unpacks to more than 64 MiB, and to more than {MAX_RATIO} times its size")
        return check_export(archive, keys)


def printable(text):
    return re.sub(r"[^ -~]", "?", str(text))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n", 1)[0].strip())
    parser.add_argument("file", help="a proof document, or an exported ZIP")
    parser.add_argument("--key", action="append", default=[], metavar="LINE", help="a public line: name+mark+key")
    parser.add_argument("--keys", action="append", default=[], metavar="FILE", help="a file of public lines")
    parser.add_argument("--rotation", action="append", default=[], metavar="FILE", help="a published key rotation")
    parser.add_argument("--without-signature", action="store_true", help="check everything but the signature")
    options = parser.parse_args()
    try:
        keys = None if options.without_signature else keys_of(options)
        result = check_file(options.file, keys)
    except Wrong as error:
        print(f"DOES NOT FIT: {printable(error)}")
        return 1
    except Unchecked as error:
        print(f"not checked: {printable(error)}")
        return 2
    except OSError as error:
        print(f"not checked: the file cannot be read: {error.strerror}")
        return 2
    except MemoryError:
        print("not checked: there is too little memory for this file")
        return 2
    except DAMAGED as error:
        print(f"DOES NOT FIT: this is no proof and no export, or it is damaged ({type(error).__name__})")
        return 1
    print(result)
    return 0


if __name__ == "__main__":
    sys.exit(main())
