"""Which columns the database role of the pages may read: the columns of the models, and no others.

No model has raw identifiers or payloads, so no page can read them by mistake.
"""

from django.apps import apps


def dashboard_grants() -> str:
    """The GRANT statements for the models of `workitems`."""
    return "\n".join(
        f"GRANT SELECT ({', '.join(str(field.column) for field in model._meta.concrete_fields)})"
        f" ON {model._meta.db_table} TO fencewatch_web;"
        for model in apps.get_app_config("workitems").get_models()
    )
