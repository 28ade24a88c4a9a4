"""From the definition of a job type to its row in the table `job_type`. Start with registry.py."""
