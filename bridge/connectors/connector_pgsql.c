/* connector_pgsql.c - see pgsql.c. */
#include "bridge/connectors/pgsql.h"

PGSQL_CONNECTOR(pgsql, "PostgreSQL");
