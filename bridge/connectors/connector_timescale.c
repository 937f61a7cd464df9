/* connector_timescale.c - TimescaleDB is a PostgreSQL that knows more about tables; see pgsql.c. */
#include "bridge/connectors/pgsql.h"

PGSQL_CONNECTOR(timescale, "TimescaleDB");
