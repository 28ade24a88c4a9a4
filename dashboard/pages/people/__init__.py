"""The administrators' pages: the list of people, and one person's roles, teams and account."""
