// Shared access signatures, as IoT Hub and DPS check them.
'use strict';
const crypto = require('crypto');

const sign = (key, text) => crypto.createHmac('sha256', Buffer.from(key, 'base64')).update(text).digest('base64');

// keyFor(policy) gives the key for the token's `skn`. Returns the expiry in Unix seconds, or undefined for a bad token.
function verify(password, resource, keyFor) {
    const [scheme, query = ''] = String(password ?? '').split(' ');
    const { sr = '', sig = '', se, skn } = Object.fromEntries(query.split('&').map(pair => pair.split('=')));
    const key = keyFor(skn);
    const ok = scheme === 'SharedAccessSignature' && key && decodeURIComponent(sr).toLowerCase() === resource.toLowerCase() &&
        decodeURIComponent(sig) === sign(key, `${sr}\n${se}`);

    return ok ? Number(se) : undefined;
}

module.exports = { sign, verify };
