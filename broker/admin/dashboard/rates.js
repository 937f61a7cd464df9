// rates.js - rates of slow flows. The API reports whole messages per second over a few seconds, which is 0 for a slow flow.

const FAST = 5;    // from this rate on, the reported one is exact enough
const WINDOW_MS = 65000;    // a little over a minute, so that it always holds a message that comes once a minute
const SHORTEST_MS = 10000;

const counts = new Map();    // key → [[time, count], …]

// Returns `reported` for a fast flow, and otherwise the mean growth of `count` over the calls of the last minute with this key.
export function rateOf(key, reported, count, now = performance.now()) {
    if (reported >= FAST || count === undefined) {
        counts.delete(key);    // a fast flow that stops shows 0 at once
        return reported;
    }
    const samples = [...(counts.get(key) ?? []).filter(([time, before]) => now - time <= WINDOW_MS && before <= count), [now, count]];
    const [since, first] = samples[0];
    const mean = (count - first) * 1000 / Math.max(SHORTEST_MS, now - since);

    // A sum over the nodes jumps when a node answers again.
    counts.set(key, mean > 2 * FAST ? [] : samples);
    return mean > 2 * FAST || (reported > 0 && now - since < SHORTEST_MS) ? reported : mean;
}

const latest = new Map();    // key → [time, count]

// The same for a counter that has no reported rate.
export function growthOf(key, count, now = performance.now()) {
    const [since, before] = latest.get(key) ?? [now, count];

    latest.set(key, [now, count]);
    return rateOf(key, now > since ? Math.floor(Math.max(0, count - before) * 1000 / (now - since)) : 0, count, now);
}

// `name` is received, sent, rejected or lost; `current` is the answer of GET /monitor_current followed by `scope`.
export const brokerRate = (current, name, scope = "") => rateOf(`broker${scope}/${name}`, current[`${name}_msg_rate`], current[`${name}_msg_count`]);
export const ruleRate = (id, metrics) => rateOf(`rule/${id}`, metrics["matched.rate"], metrics.matched);
export const actionRate = ({ type, name, metrics }) => rateOf(`action/${type}:${name}`, metrics.rate, metrics.matched);
export const peerRate = (kind, peer, direction) =>
    peer.state === "connected" ? rateOf(`${kind}/${peer.name}/${direction}`, peer[direction].rate, peer[direction].messages) : 0;

export const perSecond = (rate) => `${rate?.toLocaleString("en", rate < 0.1 ? { maximumSignificantDigits: 1 } : { maximumFractionDigits: 1 }) ?? "–"}/s`;
