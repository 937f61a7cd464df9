/* connector_azure_blob_storage.c - EMQX's type for Azure Blob Storage. */
#include "bridge/azure/lake/blob_connector.h"

BLOB_CONNECTOR(azure_blob_storage, "Azure Blob Storage");
