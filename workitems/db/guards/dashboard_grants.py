"""Column privileges of the dashboard's database role, which may read only the columns of the Django models.

No model includes raw identifiers or payloads, so the dashboard cannot read them by mistake.
"""

from django.apps import apps


def dashboard_grants() -> str:
    """Return the GRANT statements for the columns of all `workitems` models."""
    return "\n".join(
        f"GRANT SELECT ({', '.join(str(field.column) for field in model._meta.concrete_fields)})"
        f" ON {model._meta.db_table} TO fencewatch_web;"
        for model in apps.get_app_config("workitems").get_models()
    )
