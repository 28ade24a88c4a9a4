"""An ordinary Django project with the jobs that `make bench` measures, for the queue that `BENCH_QUEUE` names."""
