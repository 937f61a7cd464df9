// Passes @azure/identity through the Entra simulator with each of the four methods.
'use strict';
const fs = require('fs');
const identity = require('@azure/identity');
const tokens = require('./tokens');

const AUDIENCE = 'https://storage.azure.com';

exports.start = ({ url, managedIdentityUrl, tenant }) => ({
    // Returns, for each method, the client that the token was issued to, or the SDK's error.
    async logIn({ secret, certificateFile, keyFile, tokenFile }) {
        process.env.AZURE_POD_IDENTITY_AUTHORITY_HOST = managedIdentityUrl;
        const options = { authorityHost: url, disableInstanceDiscovery: true };
        const certificate = fs.readFileSync(certificateFile, 'utf8') + fs.readFileSync(keyFile, 'utf8');
        const credentials = {
            client_secret: new identity.ClientSecretCredential(tenant, 'sdk-secret', secret, options),
            wrong_secret: new identity.ClientSecretCredential(tenant, 'sdk-secret', 'wrong', options),
            certificate: new identity.ClientCertificateCredential(tenant, 'sdk-certificate', { certificate }, options),
            workload_identity: new identity.WorkloadIdentityCredential(
                { ...options, tenantId: tenant, clientId: 'sdk-workload', tokenFilePath: tokenFile }),
            managed_identity: new identity.ManagedIdentityCredential({ clientId: 'sdk-managed' }),
        };
        const results = {};

        for (const [method, credential] of Object.entries(credentials)) {
            results[method] = await credential.getToken(`${AUDIENCE}/.default`)
                .then(({ token }) => tokens.check(token, AUDIENCE).clientId, error => error.message);
        }
        return results;
    },
});
