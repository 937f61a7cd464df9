// Passes @azure/monitor-ingestion through the Azure Monitor simulator.
'use strict';
const { ClientSecretCredential } = require('@azure/identity');
const { LogsIngestionClient } = require('@azure/monitor-ingestion');

exports.start = ({ url, authority, tenant, clientId, secret }) => {
    const credential = new ClientSecretCredential(tenant, clientId, secret, { authorityHost: authority, disableInstanceDiscovery: true });
    const client = new LogsIngestionClient(url, credential);

    return { upload: (rule, stream, rows) => client.upload(rule, stream, rows).then(() => 'sent', error => error.errors[0].cause.code) };
};
