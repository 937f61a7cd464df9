// Passes @pagerduty/pdjs through the PagerDuty simulator.
'use strict';
const { event } = require('@pagerduty/pdjs');

exports.start = ({ port }) => ({
    send: data => event({ server: `127.0.0.1:${port}`, data }).then(response => response.status),
});
