#pragma once
/*
 * certificates.h - a test CA and the plant's identities, written to the folder of --certs:
 *
 *   ca.pem, ca.key          the CA
 *   DEVICE.pem, DEVICE.key  CN is the device id; RSA-2048 for ten years for a PLC, else P-256 for 90 days
 *   historian, SITE         client certificates of the consumer, and of the site's federation link
 *   server                  for localhost and --server-name
 *   broker.conf, acl.conf   settings with which a broker confines each device to its own topics
 */
#include "loadtest/plantsim/plant.h"

/* Never overwrites a file. False with a message. */
MUST_USE bool certificates_write(const struct plant *p, const struct plantsim_options *o);
