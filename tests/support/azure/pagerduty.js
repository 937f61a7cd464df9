// PagerDuty's Events API v2. It keeps the accepted events, and the open incidents, of each routing key.
'use strict';
const { serve } = require('./http_simulator');

function findErrors({ event_action: action, dedup_key: key, payload = {} }) {
    const isTrigger = action === 'trigger';

    return [
        !['trigger', 'acknowledge', 'resolve'].includes(action) && "'event_action' is invalid",
        (key?.length > 255 || (!key && !isTrigger)) && "'dedup_key' is missing or too long",
        isTrigger && !(payload.summary?.length <= 1024) && "'payload.summary' is missing or too long",
        isTrigger && !payload.source && "'payload.source' is missing or blank",
        isTrigger && !['critical', 'error', 'warning', 'info'].includes(payload.severity) && "'payload.severity' is invalid",
    ].filter(Boolean);
}

exports.start = async () => {
    const services = new Map();

    function handle({ method, path, body }) {
        if (method !== 'POST' || path !== '/v2/enqueue')
            return { status: 404 };
        const event = JSON.parse(body), service = services.get(event.routing_key), errors = findErrors(event);

        if (!service?.isValid)
            return { status: 400, body: 'Invalid routing key' };
        if (errors.length > 0)
            return { status: 400, body: { status: 'invalid event', message: 'Event object is invalid', errors } };
        service.events.push(body.toString());
        if (event.event_action === 'trigger')
            service.open.add(event.dedup_key);
        else if (event.event_action === 'resolve')
            service.open.delete(event.dedup_key);
        return { status: 202, body: { status: 'success', message: 'Event processed', dedup_key: event.dedup_key } };
    }

    return {
        ...await serve(handle),
        setKey: (key, isValid = true) => void services.set(key, { events: [], open: new Set(), ...services.get(key), isValid }),
        // As text: JavaScript would round long integers.
        events: key => services.get(key).events,
        incidents: key => [...services.get(key).open],
    };
};
