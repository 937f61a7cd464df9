/* connector_azure_data_lake.c - Data Lake Storage Gen2, through its Blob endpoint. */
#include "bridge/azure/lake/blob_connector.h"

BLOB_CONNECTOR(azure_data_lake, "Azure Data Lake Storage Gen2");
