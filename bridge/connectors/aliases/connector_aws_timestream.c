/* connector_aws_timestream.c - Amazon Timestream for InfluxDB; see connector_influxdb.c. */
#include "bridge/connectors/influx_link.h"

const struct connector_type connector_aws_timestream = {
    .name = "aws_timestream",
    .title = "Amazon Timestream for InfluxDB",
    .server = influxdb_server_settings,
    .action = influxdb_action_settings,
    .inflight = 1000,
    .stores_points = true,
    .validate = influxdb_validate,
    .open = influxdb_open,
    .close = influx_link_close,
    .check = influx_link_check,
    .send = influx_link_send,
};
