"""Does nothing, because `streamkeep_django` creates the table of the outbox.

Databases record this name, so that 0.8.0 does not try to create the table again after a rollback.
"""

from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("streamkeep_results", "0001_initial"),)
