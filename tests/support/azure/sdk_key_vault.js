// Passes @azure/keyvault-secrets through the Key Vault simulator.
'use strict';
const { ClientSecretCredential } = require('@azure/identity');
const { SecretClient } = require('@azure/keyvault-secrets');

exports.start = ({ url, authority, tenant, clientId, secret }) => {
    const credential = new ClientSecretCredential(tenant, clientId, secret, { authorityHost: authority, disableInstanceDiscovery: true });
    const client = new SecretClient(url, credential, { disableChallengeResourceVerification: true });

    return {
        read: (name, version) => client.getSecret(name, { version }).then(s => [s.value, s.properties.version], error => error.code),
    };
};
