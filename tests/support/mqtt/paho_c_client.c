/*
 * paho_c_client.c - one Paho C client under the command of clients.py: a JSON
 * object a line on standard input; replies and events, a line each, on
 * standard output.
 *
 *   {"op":"connect","transport":"tcp","port":1883,"version":5,...}   {"reply":"connect","session_present":false}
 *   {"op":"subscribe","filter":"a/#","qos":1}                        {"reply":"subscribe","code":1}
 *   {"op":"publish","topic":"a/b","payload":"x","qos":1,...}         {"reply":"publish"}
 *                                                                    {"event":"message","topic":"a/b",...}
 *
 * Paho calls back on a thread of its own; a lock keeps output lines whole.
 */
#include <jansson.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <MQTTClient.h>

enum { FINISH_MS = 30000 };    /* a busy machine is slow, not wrong */

static MQTTClient      client;
static int             version;
static pthread_mutex_t output = PTHREAD_MUTEX_INITIALIZER;

static void say(json_t *line)
{
    char *text = json_dumps(line, JSON_COMPACT);

    pthread_mutex_lock(&output);
    puts(text);
    fflush(stdout);
    pthread_mutex_unlock(&output);
    free(text);
    json_decref(line);
}

static const char *text_of(const json_t *c, const char *key)
{
    return json_string_value(json_object_get(c, key));
}

static int number_of(const json_t *c, const char *key)
{
    return (int)json_integer_value(json_object_get(c, key));
}

static int flag_of(const json_t *c, const char *key)
{
    return json_is_true(json_object_get(c, key)) ? 1 : 0;
}

static json_t *user_properties(const MQTTProperties *props)
{
    json_t *pairs = json_array();

    for (int i = 0; i < props->count; i++) {
        const MQTTProperty *p = &props->array[i];

        if (p->identifier == MQTTPROPERTY_CODE_USER_PROPERTY)
            json_array_append_new(pairs, json_pack("[s%s%]", p->value.data.data, (size_t)p->value.data.len,
                                                   p->value.value.data, (size_t)p->value.value.len));
    }
    return pairs;
}

static int on_message(void *context, char *topic, int topic_len, MQTTClient_message *m)
{
    size_t  len = topic_len ? (size_t)topic_len : strlen(topic);
    json_t *line = json_pack("{s:s, s:s%, s:s%, s:i, s:b, s:o}", "event", "message", "topic", topic, len, "payload",
                             (const char *)m->payload, (size_t)m->payloadlen, "qos", m->qos, "retain", m->retained,
                             "user_properties", user_properties(&m->properties));

    (void)context;
    if (MQTTProperties_hasProperty(&m->properties, MQTTPROPERTY_CODE_MESSAGE_EXPIRY_INTERVAL))
        json_object_set_new(
            line, "expiry",
            json_integer(MQTTProperties_getNumericValue(&m->properties, MQTTPROPERTY_CODE_MESSAGE_EXPIRY_INTERVAL)));
    say(line);
    MQTTClient_freeMessage(&m);
    MQTTClient_free(topic);
    return 1;
}

static void on_lost(void *context, char *cause)
{
    (void)context;
    (void)cause;
    say(json_pack("{s:s, s:n}", "event", "ended", "code"));
}

static void on_disconnected(void *context, MQTTProperties *props, enum MQTTReasonCodes code)
{
    (void)context;
    (void)props;
    say(json_pack("{s:s, s:i}", "event", "ended", "code", (int)code));
}

static int mqtt_version(int number)
{
    if (number == 0) /* DEFAULTS of clients.py */
        return MQTTVERSION_DEFAULT;
    return number == 5 ? MQTTVERSION_5 : number == 4 ? MQTTVERSION_3_1_1 : MQTTVERSION_3_1;
}

static int do_connect(const json_t *c, json_t *reply)
{
    MQTTClient_createOptions  create = MQTTClient_createOptions_initializer;
    MQTTClient_connectOptions o = MQTTClient_connectOptions_initializer;
    MQTTClient_connectOptions o5 = MQTTClient_connectOptions_initializer5;
    MQTTClient_SSLOptions     ssl = MQTTClient_SSLOptions_initializer;
    MQTTClient_willOptions    will = MQTTClient_willOptions_initializer;
    MQTTProperties            props = MQTTProperties_initializer;
    MQTTProperties            will_props = MQTTProperties_initializer;
    const json_t             *w = json_object_get(c, "will");
    const char               *transport = text_of(c, "transport");
    char                      uri[128];
    int                       rc;

    version = number_of(c, "version");
    create.MQTTVersion = mqtt_version(version);
    snprintf(uri, sizeof uri, "%s://localhost:%d%s", transport, number_of(c, "port"), *transport == 'w' ? "/mqtt" : "");
    rc =
        MQTTClient_createWithOptions(&client, uri, text_of(c, "client_id"), MQTTCLIENT_PERSISTENCE_NONE, NULL, &create);
    if (rc != MQTTCLIENT_SUCCESS)
        return rc;
    MQTTClient_setCallbacks(client, NULL, on_lost, on_message, NULL);
    MQTTClient_setCommandTimeout(client, FINISH_MS);

    if (version == 5) {
        MQTTProperty expiry = { .identifier = MQTTPROPERTY_CODE_SESSION_EXPIRY_INTERVAL };

        o = o5;
        o.cleanstart = flag_of(c, "clean");
        expiry.value.integer4 = (unsigned int)number_of(c, "expiry");
        MQTTProperties_add(&props, &expiry);
        MQTTClient_setDisconnected(client, NULL, on_disconnected);
    } else {
        o.cleansession = flag_of(c, "clean");
    }
    o.MQTTVersion = mqtt_version(version);
    o.keepAliveInterval = number_of(c, "keepalive");
    o.connectTimeout = FINISH_MS / 1000;
    if (o.keepAliveInterval < o.connectTimeout)    /* who expects to be refused does not wait long */
        o.connectTimeout = o.keepAliveInterval;
    o.username = text_of(c, "username");
    o.password = text_of(c, "password");
    if (text_of(c, "ca")) {
        ssl.trustStore = text_of(c, "ca");
        ssl.keyStore = text_of(c, "cert");
        ssl.privateKey = text_of(c, "key");
        ssl.verify = 1;
        o.ssl = &ssl;
    }
    if (json_is_object(w)) {
        will.topicName = text_of(w, "topic");
        will.message = text_of(w, "payload");
        will.qos = number_of(w, "qos");
        will.retained = flag_of(w, "retain");
        o.will = &will;
    }

    if (version == 5) {
        MQTTResponse r = MQTTClient_connect5(client, &o, &props, w ? &will_props : NULL);

        rc = (int)r.reasonCode;
        json_object_set_new(reply, "session_present", json_null());    /* Paho does not tell over 5.0 */
        MQTTResponse_free(r);
    } else {
        rc = MQTTClient_connect(client, &o);
        json_object_set_new(reply, "session_present",
                            json_boolean(rc == MQTTCLIENT_SUCCESS && o.returned.sessionPresent));
    }
    MQTTProperties_free(&props);
    return rc;
}

static int do_subscribe(const json_t *c, json_t *reply)
{
    int qos = number_of(c, "qos");
    int rc;

    if (version == 5) {
        MQTTResponse r = MQTTClient_subscribe5(client, text_of(c, "filter"), qos, NULL, NULL);

        rc = (int)r.reasonCode;
        MQTTResponse_free(r);
    } else {
        rc = MQTTClient_subscribeMany(client, 1, (char *const[]){ (char *)text_of(c, "filter") }, &qos);
        if (rc == MQTTCLIENT_SUCCESS)
            rc = qos;    /* the call replaces what was asked for by what was granted */
    }
    json_object_set_new(reply, "code", json_integer(rc));
    return rc >= 0 ? MQTTCLIENT_SUCCESS : rc;
}

static void add_properties(MQTTProperties *props, const json_t *c)
{
    json_t *pair;
    size_t  i;

    json_array_foreach(json_object_get(c, "user_properties"), i, pair) {
        const char  *name = json_string_value(json_array_get(pair, 0));
        const char  *value = json_string_value(json_array_get(pair, 1));
        MQTTProperty p = { .identifier = MQTTPROPERTY_CODE_USER_PROPERTY };

        p.value.data = (MQTTLenString){ (int)strlen(name), (char *)name };
        p.value.value = (MQTTLenString){ (int)strlen(value), (char *)value };
        MQTTProperties_add(props, &p);
    }
    if (number_of(c, "expiry")) {
        MQTTProperty p = { .identifier = MQTTPROPERTY_CODE_MESSAGE_EXPIRY_INTERVAL };

        p.value.integer4 = (unsigned int)number_of(c, "expiry");
        MQTTProperties_add(props, &p);
    }
}

static int do_publish(const json_t *c)
{
    MQTTClient_message       m = MQTTClient_message_initializer;
    MQTTClient_deliveryToken token = 0;
    const json_t            *payload = json_object_get(c, "payload");
    int                      rc;

    m.payload = (void *)json_string_value(payload);
    m.payloadlen = (int)json_string_length(payload);
    m.qos = number_of(c, "qos");
    m.retained = flag_of(c, "retain");
    if (version == 5) {
        MQTTResponse r;

        add_properties(&m.properties, c);
        r = MQTTClient_publishMessage5(client, text_of(c, "topic"), &m, &token);
        rc = (int)r.reasonCode;
        MQTTResponse_free(r);
        MQTTProperties_free(&m.properties);
    } else {
        rc = MQTTClient_publishMessage(client, text_of(c, "topic"), &m, &token);
    }
    if (rc == MQTTCLIENT_SUCCESS && m.qos > 0)
        rc = MQTTClient_waitForCompletion(client, token, FINISH_MS);
    return rc;
}

static int do_disconnect(void)
{
    MQTTProperties none = MQTTProperties_initializer;

    return version == 5 ? MQTTClient_disconnect5(client, FINISH_MS, MQTTREASONCODE_NORMAL_DISCONNECTION, &none)
                        : MQTTClient_disconnect(client, FINISH_MS);
}

static void obey(const json_t *c)
{
    const char *op = text_of(c, "op");
    json_t     *reply = json_pack("{s:s}", "reply", op);
    int         rc = MQTTCLIENT_FAILURE;

    if (!strcmp(op, "connect"))
        rc = do_connect(c, reply);
    else if (!strcmp(op, "subscribe"))
        rc = do_subscribe(c, reply);
    else if (!strcmp(op, "publish"))
        rc = do_publish(c);
    else if (!strcmp(op, "disconnect"))
        rc = do_disconnect();
    if (rc != MQTTCLIENT_SUCCESS)
        json_object_set_new(reply, "error", json_sprintf("Paho's return code %d", rc));
    say(reply);
}

int main(void)
{
    char  *line = NULL;
    size_t size = 0;

    MQTTClient_global_init(&(MQTTClient_init_options){ .struct_id = "MQTG", .do_openssl_init = 1 });
    while (getline(&line, &size, stdin) > 0) {
        json_t *c = json_loads(line, 0, NULL);

        if (c)
            obey(c);
        json_decref(c);
    }
    free(line);
    return 0;
}
