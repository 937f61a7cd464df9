// Passes KafkaJS through the Event Hubs simulator. Microsoft's own SDK speaks only AMQP; for this endpoint it refers to Kafka's clients.
'use strict';
const { ClientSecretCredential } = require('@azure/identity');
const { Kafka, logLevel } = require('kafkajs');

exports.start = ({ port, audience, authority, tenant, clientId, secret }) => {
    const credential = new ClientSecretCredential(tenant, clientId, secret, { authorityHost: authority, disableInstanceDiscovery: true });
    const oauthBearerProvider = async () => ({ value: (await credential.getToken(`${audience}/.default`)).token });

    return {
        // Logs in with the connection string, or with Entra if that is null. Returns 'sent', or the name of the error.
        async send(topic, value, connectionString) {
            const sasl = connectionString ? { mechanism: 'plain', username: '$ConnectionString', password: connectionString }
                : { mechanism: 'oauthbearer', oauthBearerProvider };
            const producer = new Kafka({ brokers: [`localhost:${port}`], ssl: true, sasl, logLevel: logLevel.NOTHING, retry: { retries: 0 },
                                         connectionTimeout: 60000, authenticationTimeout: 60000 }).producer();

            return producer.connect().then(() => producer.send({ topic, messages: [{ value }] }))
                .then(() => 'sent', error => error.name).finally(() => producer.disconnect());
        },
    };
};
