"""Reviews of the audit log: a period's summary, marks, the sign-off and the evidence bundle."""
