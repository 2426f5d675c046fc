"""Creates the table of results."""

from django.db import migrations, models

import streamkeep_django.results.fields


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="StoredResult",
            fields=[
                ("id", models.CharField(max_length=64, primary_key=True, serialize=False)),
                ("version", models.PositiveBigIntegerField(default=0)),
                ("backend", models.CharField(max_length=255)),
                ("queue_name", models.CharField(max_length=255)),
                ("task", models.TextField()),
                ("args", streamkeep_django.results.fields.JsonTextField(default=list)),
                ("kwargs", streamkeep_django.results.fields.JsonTextField(default=dict)),
                ("run_after", models.DateTimeField(null=True)),
                (
                    "status",
                    models.CharField(
                        choices=[
                            ("READY", "Ready"),
                            ("RUNNING", "Running"),
                            ("FAILED", "Failed"),
                            ("SUCCESSFUL", "Successful"),
                        ],
                        default="READY",
                        max_length=10,
                    ),
                ),
                ("is_sent", models.BooleanField(default=False)),
                ("is_cancelled", models.BooleanField(default=False)),
                ("enqueued_at", models.DateTimeField(db_index=True)),
                ("started_at", models.DateTimeField(null=True)),
                ("last_attempted_at", models.DateTimeField(null=True)),
                ("finished_at", models.DateTimeField(null=True)),
                ("settled_at", models.DateTimeField(db_index=True, null=True)),
                ("attempts", models.PositiveIntegerField(default=0)),
                ("worker_ids", streamkeep_django.results.fields.JsonTextField(default=list)),
                ("errors", streamkeep_django.results.fields.JsonTextField(default=list)),
                ("return_value", streamkeep_django.results.fields.JsonTextField(default=None)),
            ],
            options={
                "verbose_name": "task result",
            },
        ),
    )
