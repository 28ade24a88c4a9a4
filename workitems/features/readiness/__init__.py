"""Go/no-go readiness: a job type is safe to run when it meets nine requirements (docs/guides/readiness.md).

Start with `controls`, which lists the requirements. `board` evaluates them from automatic `checks`, facts that users
declare (`attestations`) and fault-injection tests (`drill`). `doctor` diagnoses a whole installation.
"""
