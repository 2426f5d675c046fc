"""The console's pages. To add one, write a module with a `section` and a template, and list it here."""

from streamctl.console.pages import (
    access,
    cluster,
    connectors,
    groups,
    mirrors,
    overview,
    queues,
    record,
    records,
    schemas,
    session,
    sql,
    streams,
    topics,
    transactions,
)

NAVIGATION = (
    overview.section,
    topics.section,
    schemas.section,
    groups.section,
    queues.section,
    transactions.section,
    connectors.section,
    streams.section,
    mirrors.section,
    sql.section,
    cluster.section,
    access.section,
)
SECTIONS = (*NAVIGATION, records.section, record.section, session.section)
