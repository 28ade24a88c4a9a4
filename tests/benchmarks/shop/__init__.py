"""An ordinary Django project with one job and one view, for each queue that `BENCH_QUEUE` can name."""
