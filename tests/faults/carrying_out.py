"""`python -m tests.faults.carrying_out`: a keeper that only carries batches out, and prints its memory at the end."""

import resource

import django

if __name__ == "__main__":
    django.setup()
    from fencewatch.workitems.maintenance.batch_task import carry_out

    carry_out(seconds=3600)
    print("KiB:", resource.getrusage(resource.RUSAGE_SELF).ru_maxrss)
