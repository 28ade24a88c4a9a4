"""Settings of the work itself. They also hold where it runs inside another Django project; see options.py."""

from django.core.exceptions import ImproperlyConfigured

from fencewatch.workitems.conf import environment

JOB_MODULES = environment.words("FENCEWATCH_JOB_MODULES", "workers: modules with job types, comma separated")
WORKER_CONCURRENCY = environment.number(
    "FENCEWATCH_WORKER_CONCURRENCY", "workers: how many handlers run at once in one process", 50, most=10_000
)
# The worker finishes its current item first.
WAKE_BUDGET_SECONDS = environment.number(
    "FENCEWATCH_WAKE_BUDGET_SECONDS", "workers: seconds of work after one wake-up, before other tasks can run", 10
)
WAKE_EVERY_SECONDS = environment.number("FENCEWATCH_WAKE_EVERY_SECONDS", "beat: seconds between two wake-ups", 2)
SWEEP_EVERY_SECONDS = environment.number("FENCEWATCH_SWEEP_EVERY_SECONDS", "beat: seconds between two sweeps", 5)
CHECK_EVERY_SECONDS = environment.number(
    "FENCEWATCH_CHECK_EVERY_SECONDS", "beat: seconds between two rounds of payload checks", 5
)
RECONCILE_EVERY_SECONDS = environment.number(
    "FENCEWATCH_RECONCILE_EVERY_SECONDS", "beat: seconds between two rounds of reconciles", 5
)
SEAL_EVERY_SECONDS = environment.number(
    "FENCEWATCH_SEAL_EVERY_SECONDS",
    "beat: seconds between two seals of the audit log",
    10,
    most=60,  # late after 120
)
PUBLISH_EVERY_SECONDS = environment.number(
    "FENCEWATCH_PUBLISH_EVERY_SECONDS",
    "beat: seconds between two published seals",
    60,
    most=300,  # late after 600
)
NOTIFY_EVERY_SECONDS = environment.number(
    "FENCEWATCH_NOTIFY_EVERY_SECONDS", "beat: seconds between two rounds of notices", 60
)
RELAY_EVERY_SECONDS = environment.number(
    "FENCEWATCH_RELAY_EVERY_SECONDS", "beat: seconds between two rounds of outcomes", 2
)
FORGET_EVERY_SECONDS = 60
RETAIN_EVERY_SECONDS = 2
RETAIN_PERCENT = environment.number(
    "FENCEWATCH_RETAIN_PERCENT", "workers, keeper: for how many percent of the time old items are removed", 10, most=80
)
ARCHIVE_EVERY_SECONDS = 2
ERASE_EVERY_SECONDS = 5
BATCHES_EVERY_SECONDS = 1
COUNT_EVERY_SECONDS = 5
PROVE_EVERY_SECONDS = environment.number(
    "FENCEWATCH_PROVE_EVERY_SECONDS", "beat: seconds between two looks for checks of readiness that are due", 5
)
STOP_ON_FAILED_CHECK = environment.flag(
    "FENCEWATCH_STOP_ON_FAILED_CHECK", "workers: claim nothing of a job type while a check of its readiness fails"
)
FIND_TWINS_EVERY_SECONDS = 300
CARRY_EVERY_SECONDS = 3

# How jobs are enqueued. The role of this database is that of the project, and not one of Fencewatch.
DATABASE = environment.text("FENCEWATCH_DATABASE", "producers: database alias with the jobs", "default")
TENANT = environment.text("FENCEWATCH_TENANT", "producers: path of a function or ContextVar that names the tenant")

# Where payloads are stored.
PAYLOADS = environment.payloads("FENCEWATCH_PAYLOADS", "workers, producers: `postgresql` or `s3://bucket/prefix`")
PAYLOADS_ENDPOINT = environment.address(
    "FENCEWATCH_PAYLOADS_ENDPOINT", "workers, producers: address of an S3-compatible server", schemes=("https", "http")
)

# Signs what each person may see. The database has the same key (`fencewatch context_key`).
CONTEXT_KEY = environment.key("FENCEWATCH_CONTEXT_KEY", "pages: 64 hex digits that sign what each person may see")

# Where seals of the audit log are published, and the key that signs them.
AUDIT_PUBLISH = environment.folder_or_bucket(
    "FENCEWATCH_AUDIT_PUBLISH", "workers: folder or `s3://bucket/prefix` for signed seals"
)
AUDIT_KEY_FILE = environment.text("FENCEWATCH_AUDIT_KEY_FILE", "workers: file of the key that signs seals, mode 600")

MARK_FILE = environment.text(
    "FENCEWATCH_MARK_FILE",
    "all: file of high-water marks, or `none`; by default `fencewatch.mark` beside `fencewatch.env`",
)

# Files that contain secrets: the channels of notices (alerting/notifications/channels.py) and the queues of messages
# (messages/configuration.py).
NOTICES = environment.text("FENCEWATCH_NOTICES", "workers: TOML file of the channels of notices, mode 600")
MESSAGES = environment.text("FENCEWATCH_MESSAGES", "intakes, workers: TOML file of the queues, mode 600")

JOB_TYPES = environment.text("FENCEWATCH_JOB_TYPES", "keeper: TOML file of the job types for foreign workers")

SHADOW_URL = environment.text(
    "FENCEWATCH_SHADOW_URL", "`fencewatch shadow`: broker of the Celery application that it watches"
)

# The accounts of another Django project in this database (workitems/accounts/host_users.py).
PEOPLE_TABLE = environment.table(
    "FENCEWATCH_PEOPLE_TABLE", "pages, administration: your project's user table, such as `public.auth_user`"
)
PEOPLE_COLUMNS = environment.words(
    "FENCEWATCH_PEOPLE_COLUMNS",
    "pages, administration: its columns for key, name, password and, if there is one, whether the account is open",
    "id,username,password,is_active",
)
if len(PEOPLE_COLUMNS) not in (3, 4):
    raise ImproperlyConfigured("FENCEWATCH_PEOPLE_COLUMNS must be three or four names of columns, separated by commas.")
