// The access tokens that entra.js has issued. The simulators of the services check bearer tokens here.
'use strict';
const crypto = require('crypto');

const issued = new Map();
const encode = object => Buffer.from(JSON.stringify(object)).toString('base64url');
const trim = audience => audience.replace(/\/+$/, '');

// A JWT with the claims that Azurite reads. Its signature is random: check() knows the token by its text.
function issue({ tenant, clientId, audience, lifetime }) {
    const now = Math.floor(Date.now() / 1000);
    const claims = { aud: trim(audience), iss: `https://sts.windows.net/${tenant}/`, iat: now - 60, nbf: now - 60,
                     exp: now + lifetime, appid: clientId, oid: clientId, tid: tenant };
    const token = `${encode({ alg: 'RS256', typ: 'JWT' })}.${encode(claims)}.${crypto.randomBytes(32).toString('base64url')}`;

    issued.set(token, claims);
    return token;
}

// Takes a token or an Authorization header. Returns {clientId, expires} or {problem}.
function check(text, audience) {
    const claims = issued.get(String(text ?? '').replace(/^Bearer /, ''));

    if (!claims)
        return { problem: 'the token is missing or unknown' };
    if (claims.aud !== trim(audience))
        return { problem: `the token is for ${claims.aud}, not for ${audience}` };
    if (claims.exp <= Date.now() / 1000)
        return { problem: 'the token has expired' };
    return { clientId: claims.appid, expires: claims.exp };
}

function expire(clientId) {
    for (const claims of issued.values()) {
        if (claims.appid === clientId)
            claims.exp = 0;
    }
}

module.exports = { check, expire, issue };
