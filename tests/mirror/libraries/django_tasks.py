"""The adapter of django-tasks-db."""

from tests.mirror.libraries.adapter import APPS, Adapter, python_with


class DjangoTasks(Adapter):
    name, table, versions = "django-tasks-db", "public.django_tasks_database_dbtaskresult", ("0.13",)
    next_schema = "INSERT INTO django_migrations VALUES (DEFAULT, 'django_tasks_database', '0022_next', now())"
    shop = "args_kwargs #>> '{kwargs,shop}'"
    is_brief = False
    lacks = {
        "retrying": "the library never retries a task",
        "holding back": "a worker takes each task that is due",
        "unique keys": "it has none",
        "giving up": "only the thread that runs a task ends it",
    }
    tested_with = "0.13"
    itself = "reruns nothing; deletes failed tasks if you prune them"

    def install(self):
        self.call("migrate")

    def enqueue(self, payload=None, *, later=False, retries=False):
        return self.call("enqueue", payload or {}, later)

    def program(self):
        return [*python_with("django_tasks_db"), APPS / "django_tasks_app.py"], {}
