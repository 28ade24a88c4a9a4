"""Go/no-go readiness: a job type is safe to run when nine controls hold (docs/guides/readiness.md).

Start with `controls`, which lists them, and `board`, which evaluates them from automatic `checks`, users'
`attestations` and the results of a `drill`. `doctor` diagnoses an installation.
"""
