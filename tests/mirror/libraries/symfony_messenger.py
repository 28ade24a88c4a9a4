"""The adapter of Symfony Messenger.

Each failure moves a message to a new row. So a job is named by its message's `reference`, which the profile takes for
the operation id. It equals the id of the message's first row.
"""

from collections.abc import Mapping

from tests.fixtures.skips import require
from tests.mirror.libraries.adapter import APPS, Adapter, Limit

PACKAGES = (
    *("php-pgsql", "php-doctrine-dbal", "php-symfony-doctrine-messenger", "php-symfony-error-handler"),
    *("php-symfony-event-dispatcher", "php-symfony-property-access", "php-symfony-serializer"),
)
_ENVELOPE = "CASE WHEN right(body, 1) = '}' THEN body ELSE encode(decode(body, 'base64'), 'escape') END"
REFERENCE = f"substring({_ENVELOPE} FROM 'reference[^0-9]*(?:[0-9]+:[^0-9]+)?([0-9]+)[^:0-9]')"


class SymfonyMessenger(Adapter):
    name, table, versions = "symfony-messenger", "public.messenger_messages", ("5.4",)
    next_schema = "ALTER TABLE messenger_messages ADD priority int"
    shop = "substring(body FROM '[^[:alpha:]_]shop..;s:[0-9]+:..([^;]*)..;')"
    keeps_successes = False
    variables: Mapping[str, str] = {}  # of all its programs
    limits = (
        Limit(
            write="requeue",
            what="rerun a failed message of a transport other than `async` while the table does not show its queue",
            because="no worker might read it",
            page_says="does not show which queue its transport reads",
            options={"transport": "urgent"},
        ),
        Limit(
            write="succeed",
            what='delete a message of a chain by "It happened"',
            because="its row holds the later messages",
            page_says="holds the later messages of a chain",
            options={"attached": "a chain"},
        ),
    )
    lacks = {
        "unique keys": "they are locks outside the table",
        "holding back": "a due message waits for no other",
        "giving up": "it has no timeout for a handler",
    }
    title = "Symfony Messenger"
    tested_with = "5.4"
    itself = (
        "reruns a delivered message after an hour; deletes it after its last retry, unless it has a failure transport"
    )

    def install(self):
        self.call("install")

    @property
    def profile(self):
        return f'{super().profile}read.operation_id = "{REFERENCE}"\n'

    def enqueue(self, payload=None, *, later=False, retries=False, transport="async", attached=""):
        return self.call("enqueue", payload or {}, 2 * retries, 24 * 60 * 60 if later else 0, transport, attached)

    def of(self, job, sql):
        """A worker inserts the message's next row before it deletes the one that it holds, which counts until then."""
        row = f"SELECT {sql} FROM {self.table} t WHERE {REFERENCE} = '{job}' ORDER BY id LIMIT 1"
        return self.team.run(f"SELECT ({row})").fetchone()[0]

    def let_pass(self, interval, *jobs):
        super().let_pass(interval, *(self.of(job, "id::text") or job for job in jobs))

    def program(self):
        for package in PACKAGES:
            require(package)
        return [require("php-cli"), APPS / "symfony_app.php"], dict(self.variables)
