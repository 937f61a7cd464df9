#pragma once
/*
 * rows.h - the keys of a device, a tag and a record, as F(KIND, name, default, IS(...), text) of conf/settings/section.h.
 *
 * A row makes its field in settings.h, the default and the checks, the transfer to a driver process, the column of a tag list,
 * docs/reference/devices.md, and the JSON Schema for OpenAPI and the dashboard. In a tag, `driver` is the device's.
 */

#define KEY_FIELD(KIND, name, dflt, type, text) KEY_FIELD_##KIND(name)
#define KEY_FIELD_STRING(name)   const char *name; /* an empty text is NULL; with `one_of`, it is spelled as there */
#define KEY_FIELD_SECRET(name)   const char *name;
#define KEY_FIELD_CHOICE(name)   int32_t name; /* the position in `one_of` */
#define KEY_FIELD_UINT(name)     int32_t name;
#define KEY_FIELD_DURATION(name) uint32_t name##_ms;
#define KEY_FIELD_NUMBER(name)   double name;
#define KEY_FIELD_BOOL(name)     bool name;
#define KEY_FIELD_STRINGS(name)  struct conf_strings name;
#define KEY_FIELD_LOOP(name)     const struct tag_loop *name; /* NULL: not set */
#define KEY_FIELD_SERIAL(name)   const struct serial_settings *name;
/* model/section.c reads these into fields of its own. */
#define KEY_FIELD_DRIVER(name)
#define KEY_FIELD_TAGS(name)
#define KEY_FIELD_RECORDS(name)

/* clang-format off */
#define DEVICE_ROWS(F) \
    F(DRIVER, driver, "", IS(.required = true, .one_of = "modbus opcua s7 hart_ip hbm_stream thingspro"), "The protocol.") \
    F(TAGS, tags, NULL, NULL, "The tags by name.") \
    F(RECORDS, records, NULL, IS(.when = "driver=modbus opcua s7"), "Records by name: one message for each part.") \
    F(STRING, topic, "", IS(.required = true), "Topic below which the tags are published.") \
    F(BOOL, enable, "true", IS(), "Whether the device is read. If not, it is offline with the reason disabled, and raises no alarm.") \
    F(STRING, template, "", IS(.applies_in_place = true), "Name in device_templates of the keys that the device does not set itself.") \
    F(STRING, tags_file, "", IS(.file = CONF_FILE_TAGS, .applies_in_place = true), "CSV file with more tags.") \
    F(STRING, endpoint, "", IS(.when = "driver=modbus opcua s7 hart_ip hbm_stream"), "Address of the device: opc.tcp://HOST:PORT for OPC UA, else HOST[:PORT].") \
    F(DURATION, timeout, "5s", NULL, "Time limit for connecting, and for each answer.") \
    F(DURATION, period, "1s", NULL, "How often a tag is read.") \
    F(DURATION, heartbeat, "60s", IS(.applies_in_place = true), "Time after which an unchanged reading is repeated.") \
    F(DURATION, window, NULL, IS(.when = "driver=hbm_stream"), "Time over which samples are published as statistics.") \
    F(DURATION, blocks, NULL, IS(.when = "driver=hbm_stream"), "Length of the blocks in which raw samples are published. Not set: none are.") \
    F(UINT, qos, "1", IS(.at_most = 2, .applies_in_place = true), "QoS of the readings.") \
    F(BOOL, retain, "false", IS(.applies_in_place = true), "Whether readings are retained.") \
    F(BOOL, batch, "false", NULL, "Whether the readings of a cycle are published as one message.") \
    F(BOOL, local, "false", IS(.applies_in_place = true), "Silences the alarm about readings that no federation link carries.") \
    F(STRINGS, writers, "", IS(.applies_in_place = true), "User names that may send commands.") \
    F(STRING, life_bit, "", IS(.when = "driver=modbus opcua s7", .applies_in_place = true), "Writable tag that is toggled or counted up while the device is read and its records can be stored.") \
    F(DURATION, life_bit_period, "1s", IS(.when = "driver=modbus opcua s7", .applies_in_place = true), "Time between two writes of the life bit, in steps of 100 ms.") \
    F(STRINGS, nodes, "", IS(.when = "driver=modbus opcua s7 hart_ip hbm_stream", .applies_in_place = true), "Nodes of a cluster that may read the device. Empty: all.") \
    F(UINT, queue_size, "100", IS(.at_least = 1, .at_most = 1000000), "OPC UA: values of each tag that the server keeps while it cannot send.") \
    F(STRING, security_policy, "Basic256Sha256", IS(.when = "driver=opcua", .one_of = "Basic256Sha256 Aes128_Sha256_RsaOaep Aes256_Sha256_RsaPss Basic256 None"), "Security policy. Basic256 is deprecated.") \
    F(STRING, security_mode, "sign_and_encrypt", IS(.when = "driver=opcua", .one_of = "sign_and_encrypt sign none"), "Protection of the messages. With the policy None, the default is none.") \
    F(STRING, certfile, "", IS(.when = "driver=opcua", .file = CONF_FILE_CHAIN, .scope = CONF_PER_NODE), "The client's certificate, or a PFX file that has its key too. Empty: one is generated.") \
    F(STRING, keyfile, "", IS(.when = "driver=opcua", .file = CONF_FILE_KEY, .scope = CONF_PER_NODE), "Private key of that certificate.") \
    F(SECRET, key_password, "", IS(.when = "driver=opcua", .scope = CONF_PER_NODE), "Password of the private key.") \
    F(STRING, server_certfile, "", IS(.when = "driver=opcua", .file = CONF_FILE_OTHER), "The server's certificate, which is then trusted.") \
    F(STRING, cacertfile, "", IS(.when = "driver=opcua", .file = CONF_FILE_CA), "CA certificates for verifying the server.") \
    F(STRING, username, "", IS(.when = "driver=opcua"), "User name. Empty: the session is anonymous.") \
    F(SECRET, password, "", IS(.when = "driver=opcua"), "Password of that user.") \
    F(BOOL, alarms, "false", IS(.when = "driver=opcua"), "Whether the server's alarms and events are published.") \
    F(UINT, rack, "0", IS(.when = "driver=s7", .at_most = 7), "Rack of the CPU.") \
    F(UINT, slot, "1", IS(.when = "driver=s7", .at_most = 31), "Slot of the CPU.") \
    F(STRING, time_zone, "", IS(.when = "driver=s7 opcua"), "Time zone of Siemens' DT and DTL values, such as Europe/Berlin. Empty: UTC.") \
    F(STRING, sub_device, "", IS(.when = "driver=hart_ip"), "Instrument behind a gateway: its long tag, or its index from 1.") \
    F(UINT, poll_address, "0", IS(.when = "driver=hart_ip", .at_most = 63), "Polling address of the instrument or gateway at the endpoint.") \
    F(STRING, psk_identity, "", IS(.when = "driver=hart_ip"), "TLS identity for HART-IP version 2.") \
    F(SECRET, psk, "", IS(.when = "driver=hart_ip"), "Key of that identity: 32 to 128 hexadecimal digits.") \
    F(STRING, tcp, "", IS(.when = "driver=modbus"), "Another name of endpoint.") \
    F(SERIAL, rtu, NULL, IS(.when = "driver=modbus"), "A serial line, in place of endpoint.") \
    F(UINT, unit_id, "1", IS(.when = "driver=modbus", .at_most = 255), "Unit identifier.") \
    F(CHOICE, framing, "tcp", IS(.when = "driver=modbus", .one_of = "tcp rtu"), "Frames on a TCP connection; rtu is for a transparent serial server.") \
    F(CHOICE, write_function, NULL, IS(.when = "driver=modbus", .one_of = "6 16 5 15"), "16 writes a single register with function 16 in place of 6, and 15 writes a coil with 15 in place of 5.") \
    F(UINT, max_hole, "8", IS(.when = "driver=modbus", .at_most = 123), "Unused registers, or 16 times as many bits, that a request may read between two tags.") \
    F(DURATION, pause, NULL, IS(.when = "driver=modbus"), "Least time between an answer and the next request.") \
    F(STRING, source_topic, "", IS(.when = "driver=thingspro"), "Topic on which the ThingsPro gateway publishes.")

#define SERIAL_ROWS(F) \
    F(STRING, device, "", IS(.required = true), "The serial port, such as /dev/ttyUSB0.") \
    F(UINT, baud, "19200", IS(.at_least = 110, .at_most = 4000000), "Bits per second.") \
    F(CHOICE, parity, "even", IS(.one_of = "even none odd"), "Parity.") \
    F(UINT, data_bits, "8", IS(.at_least = 7, .at_most = 8), "Data bits.") \
    F(UINT, stop_bits, "1", IS(.at_least = 1, .at_most = 2), "Stop bits.")

#define TAG_ROWS(F) \
    F(STRING, address, "", IS(.required = true), "Where the value is, in the driver's syntax.") \
    F(STRING, type, "", NULL, "Type of the value, in the driver's terms.") \
    F(CHOICE, table, "holding", IS(.when = "driver=modbus", .one_of = "holding input coil discrete"), "Table of the address.") \
    F(CHOICE, byte_order, "ABCD", IS(.when = "driver=modbus", .one_of = "ABCD CDAB BADC DCBA"), "Order of the bytes; A is the most significant.") \
    F(UINT, bit, NULL, IS(.when = "driver=modbus", .at_most = 15), "One bit of the register.") \
    F(CHOICE, write_function, NULL, IS(.when = "driver=modbus", .one_of = "6 16 5 15"), "Replaces the device's write_function.") \
    F(UINT, length, NULL, IS(.when = "driver=modbus s7", .at_least = 1, .at_most = 65535), "Length of a string in bytes.") \
    F(STRING, sub_device, "", IS(.when = "driver=hart_ip"), "Replaces the device's sub_device.") \
    F(STRING, unit, "", NULL, "Unit, which is part of each reading.") \
    F(STRING, raw_unit, "", IS(.when = "driver=opcua hart_ip hbm_stream"), "Unit that the device must report, if that is not unit.") \
    F(NUMBER, scale, "1", NULL, "Factor: the value is raw * scale + offset.") \
    F(NUMBER, offset, "0", NULL, "Added after scale.") \
    F(LOOP, loop, NULL, NULL, "Converts the raw number of a 4-20 mA input.") \
    F(NUMBER, deadband, "0", IS(.applies_in_place = true), "A number is published when it differs by more than this from the last published one.") \
    F(DURATION, period, NULL, NULL, "Replaces the device's period.") \
    F(DURATION, heartbeat, NULL, IS(.applies_in_place = true), "Replaces the device's heartbeat.") \
    F(DURATION, window, NULL, IS(.when = "driver=opcua hbm_stream"), "Time over which samples are published as statistics.") \
    F(DURATION, blocks, NULL, IS(.when = "driver=opcua hbm_stream"), "Length of the blocks in which raw samples are published.") \
    F(BOOL, writable, "false", IS(.applies_in_place = true), "Whether commands may write the tag.") \
    F(NUMBER, min, NULL, IS(.applies_in_place = true), "Lowest value that a command may write.") \
    F(NUMBER, max, NULL, IS(.applies_in_place = true), "Highest value that a command may write.") \
    F(STRING, topic, "", NULL, "Replaces TOPIC/TAG.") \
    F(BOOL, local, NULL, IS(.applies_in_place = true), "Replaces the device's local.") \
    F(STRING, description, "", IS(.applies_in_place = true), "Free-text description.")

#define LOOP_ROWS(F) \
    F(NUMBER, raw_4ma, NULL, IS(.required = true), "Raw number at 4 mA.") \
    F(NUMBER, raw_20ma, NULL, IS(.required = true), "Raw number at 20 mA.") \
    F(NUMBER, low, "4", NULL, "Value at 4 mA.") \
    F(NUMBER, high, "20", NULL, "Value at 20 mA.")

#define RECORD_ROWS(F) \
    F(STRING, trigger, "", IS(.required = true), "Tag with which the PLC announces a part.") \
    F(STRINGS, tags, "", IS(.required = true), "Tags that are read for each part.") \
    F(STRING, acknowledge, "", NULL, "Tag that the broker writes when the record is stored.") \
    F(STRING, key, "", NULL, "One of tags that identifies the part.") \
    F(CHOICE, edge, "auto", IS(.one_of = "auto rising change"), "What announces a part. auto: a boolean trigger rises, and any other changes.")
/* clang-format on */
