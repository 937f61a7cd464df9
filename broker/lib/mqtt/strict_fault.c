/* strict_fault.c - decodes a packet with and without strict mode, and looks at the fields in which the two differ. */
#include "broker/lib/mqtt/strict_fault.h"

#include "broker/lib/mqtt/reason_code.h"
#include "broker/lib/mqtt/utf8.h"

#define BAD_CHARACTER(field) field " has a control character or a non-character"
#define ID_IS_ZERO           "Packet Identifier is 0"

union decoded {
    struct connect     connect;
    struct publish     publish;
    struct ack         ack;
    struct subscribe   subscribe;
    struct unsubscribe unsubscribe;
    struct disconnect  disconnect;
};

static bool packet_decodes(const struct frame *f, struct view body, uint8_t version, bool strict, union decoded *out)
{
    switch (f->type) {
    case PACKET_CONNECT: return decode_connect(body, strict, &out->connect) == RC_SUCCESS;
    case PACKET_PUBLISH: return decode_publish(body, f->flags, version, strict, &out->publish) == RC_SUCCESS;
    case PACKET_PUBACK:
    case PACKET_PUBREC:
    case PACKET_PUBREL:
    case PACKET_PUBCOMP: return decode_ack(f->type, body, version, strict, &out->ack) == RC_SUCCESS;
    case PACKET_SUBSCRIBE: return decode_subscribe(body, version, strict, &out->subscribe) == RC_SUCCESS;
    case PACKET_UNSUBSCRIBE: return decode_unsubscribe(body, version, strict, &out->unsubscribe) == RC_SUCCESS;
    case PACKET_DISCONNECT: return decode_disconnect(body, version, strict, &out->disconnect) == RC_SUCCESS;
    case PACKET_AUTH: return version == MQTT_5_0 && decode_auth(body, strict, &out->disconnect) == RC_SUCCESS;
    default: return f->type == PACKET_PINGREQ && body.len == 0;
    }
}

static const char *connect_fault(const struct connect *p)
{
    if (p->version < MQTT_5_0 && p->has_password && !p->has_username)
        return "Password Flag is set without User Name Flag";
    if (!utf8_valid(p->client_id, true))
        return BAD_CHARACTER("Client Identifier");
    if (!utf8_valid(p->username, true))
        return BAD_CHARACTER("User Name");
    return p->will.present && !utf8_valid(p->will.topic, true) ? BAD_CHARACTER("Will Topic")
                                                               : BAD_CHARACTER("a property");
}

static const char *publish_fault(const struct frame *f, const struct publish *p)
{
    if (p->qos == 0 && (f->flags & 8))
        return "DUP is set at QoS 0";
    if (p->qos > 0 && p->packet_id == 0)
        return ID_IS_ZERO;
    return utf8_valid(p->topic, true) ? BAD_CHARACTER("a property") : BAD_CHARACTER("Topic Name");
}

static const char *reason_fault(uint8_t reason)
{
    return reason == RC_SUCCESS ? BAD_CHARACTER("a property")
                                : "Reason Code does not belong to this packet type, or " BAD_CHARACTER("a property");
}

const char *packet_strict_flags_fault(const struct frame *f, uint8_t version)
{
    if (f->type == PACKET_NONE || f->type == PACKET_PUBLISH || packet_flags_allowed(f->type, f->flags, version))
        return NULL;
    return "the flags of the Fixed Header are wrong";
}

const char *packet_strict_fault(const struct frame *f, struct view body, uint8_t version)
{
    union decoded lax, strict;

    if (!packet_decodes(f, body, version, false, &lax))
        return NULL;
    if (!packet_flags_allowed(f->type, f->flags, version))
        return packet_strict_flags_fault(f, version);
    if (packet_length_is_padded(f) && (f->type == PACKET_CONNECT ? lax.connect.version : version) == MQTT_5_0)
        return "Remaining Length is not in its shortest form";
    if (packet_decodes(f, body, version, true, &strict))
        return NULL;
    switch (f->type) {
    case PACKET_CONNECT: return connect_fault(&lax.connect);
    case PACKET_PUBLISH: return publish_fault(f, &lax.publish);
    case PACKET_SUBSCRIBE: return lax.subscribe.packet_id ? BAD_CHARACTER("a Topic Filter or property") : ID_IS_ZERO;
    case PACKET_UNSUBSCRIBE: return lax.unsubscribe.packet_id ? BAD_CHARACTER("a Topic Filter or property") : ID_IS_ZERO;
    case PACKET_DISCONNECT:
    case PACKET_AUTH: return reason_fault(lax.disconnect.reason);
    default: return lax.ack.packet_id ? reason_fault(lax.ack.reason) : ID_IS_ZERO;
    }
}
