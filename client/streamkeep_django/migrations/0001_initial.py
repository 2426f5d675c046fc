"""Creates the table of the outbox, or takes over the one that the results of 0.8.0 have created."""

from __future__ import annotations

from typing import Any

from django.db import migrations, models

from streamkeep_django.database import task_database


class CreateOrAdoptModel(migrations.CreateModel):
    def database_forwards(self, app_label: str, schema_editor: Any, _from_state: Any, to_state: Any) -> None:
        model, connection = to_state.apps.get_model(app_label, self.name), schema_editor.connection
        # A router that knows only the label of the results places the outbox too.
        if not (connection.alias == task_database() or self.allow_migrate_model(connection.alias, model)):
            return
        table, (index,) = model._meta.db_table, model._meta.indexes
        if table not in connection.introspection.table_names():
            schema_editor.create_model(model)
            return
        with connection.cursor() as cursor:
            if index.name not in connection.introspection.get_constraints(cursor, table):
                schema_editor.add_index(model, index)

    def database_backwards(self, *_: object) -> None:
        """Keep the table, which may have committed tasks, and which 0.8.0 needs after a rollback."""


class Migration(migrations.Migration):
    initial = True

    operations = (
        CreateOrAdoptModel(
            name="OutboxEntry",
            fields=[
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("result_id", models.CharField(db_index=True, max_length=64)),
                ("backend", models.CharField(max_length=255)),
                ("queue_name", models.CharField(max_length=255)),
                ("call", models.TextField()),
                ("run_after", models.DateTimeField(null=True)),
                ("available_at", models.DateTimeField()),
                ("claim", models.CharField(default="", max_length=32)),
                ("refusals", models.PositiveIntegerField(default=0)),
                ("refusal", models.TextField(default="")),
            ],
            options={
                "db_table": "streamkeep_results_outboxentry",
                "default_permissions": (),
                "indexes": [
                    models.Index(
                        fields=["backend", "queue_name", "refusals", "id"], name="streamkeep_outbox_next"
                    )
                ],
            },
        ),
    )
