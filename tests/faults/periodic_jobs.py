"""Periodic jobs for real workers, due every second. Each records its effects in the table `effect`."""

from django.db import connection

from fencewatch import Work, job
from fencewatch.workitems.db.statements import unpooled_cursor

TABLE = """
    CREATE TABLE public.effect (job text, tenant_id text, scheduled_at timestamptz);
    GRANT INSERT ON public.effect TO fencewatch_worker
"""
INSERT = "INSERT INTO public.effect VALUES (%s, %s, %s)"


@job(owner="tests", name="tick.inside", same_database=True, lease=2, cron="* * * * * *", cron_tenants="all")
def inside(work: Work) -> None:
    with connection.cursor() as cursor:
        cursor.execute(INSERT, [work.job.name, work.tenant_id, work.scheduled_at])
        cursor.execute("SELECT pg_sleep(0.3)")  # so that signals meet running jobs


@job(owner="tests", name="tick.outside", lease=2, cron="* * * * * *", cron_tenants="all")
def outside(work: Work) -> None:
    with unpooled_cursor("worker") as cursor:
        cursor.execute(INSERT, [work.job.name, work.tenant_id, work.scheduled_at])
        cursor.execute("SELECT pg_sleep(0.3)")
