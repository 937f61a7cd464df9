// refusals.js - refused connections and dropped messages: the counts by reason, and the latest ones.
import { get } from "../api.js";
import { card, field, goTo, h, number, poll, table, update, values, when } from "../dom.js";

const EVERY_MS = 3000;
const SHOWN = 100;

// title, the prefixes of its counters
const COUNTED = [
    ["Refused connections", ["authentication.refused.", "connections.refused.", "certificate.refused."]],
    ["Messages that the broker did not take", ["messages.dropped."]],
    ["Messages that a subscriber did not get", ["delivery.dropped."]],
    ["Messages that were not retained", ["retained.dropped."]],
];
// The API counts these as dropped, as EMQX does, although no subscriber misses them.
const UNWANTED = {
    "messages.dropped.no_subscribers": "No other client subscribes; rules still get them",
    "delivery.dropped.no_local": "The subscriber excludes its own messages (No Local)",
    "delivery.dropped.filter": "The subscription's message filter excludes them",
};
const EVENTS = {
    action_record_refused: "Record refused", action_records_dropped: "Records dropped", rule_action_failed: "Action failed", rule_failed: "Rule failed",
    auth_refused: "Login refused", certificate_refused: "Certificate refused", client_banned: "Banned", client_disconnected: "Disconnected", connect_refused: "Login refused",
    connection_refused: "Connection refused", federation_site_refused: "Site refused",
    message_dropped: "Message dropped", messages_dropped: "Messages dropped", packet_refused: "Packet refused", publish_refused: "Publish refused",
    subscribe_refused: "Subscription refused", tls_handshake_failed: "TLS handshake failed", will_refused: "Will refused",
};

const words = (name) => name.replace(/[._]/g, " ");

export const refusalTable = (rows, nothing) => table([
    ["Last time", (r) => when(r.time)], ["Count", (r) => [number(r.count), r.count > 1 && h("div.details", {}, `since ${when(r.first_time)}`)], "number"],
    ["Event", (r) => EVENTS[r.event] ?? words(r.event)],
    ["Client or receiver", (r) => [r.clientid, h("div.details", {}, [r.username, r.peername].filter(Boolean).join(", "))]], ["Reason", (r) => h("code", {}, r.details)],
], rows, nothing);

const countTable = (rows) => table([["Reason", ([reason]) => reason], ["Since the start", ([, count]) => number(count), "number"]], rows, "None.");

function countCard(title, prefixes, metrics) {
    const rows = Object.entries(metrics).flatMap(([name, count]) => {
        const prefix = prefixes.find((p) => name.startsWith(p));

        return prefix && count > 0 && !UNWANTED[name] ? [[words(name.slice(prefix.length)), count]] : [];
    }).sort((a, b) => b[1] - a[1]);

    return card(title, countTable(rows));
}

const unwantedCard = (metrics) => card("Messages that no subscriber asked for",
    countTable(Object.entries(UNWANTED).map(([name, reason]) => [reason, metrics[name]]).filter(([, count]) => count > 0)));

function show(place, _, { clientid = "", username = "" }) {
    const form = h("form.bar", { onsubmit: (event) => { event.preventDefault(); goTo(`refusals?${new URLSearchParams(values(form))}`); } },
        field("Client ID", h("input", { name: "clientid", value: clientid })), field("User name", h("input", { name: "username", value: username })), h("button.main", {}, "Search"));
    const content = h("div");

    place.append(form, content);
    return poll(place, EVERY_MS, async () => {
        const [latest, metrics] = await Promise.all([get("/refusals", { limit: SHOWN, ...clientid && { clientid }, ...username && { username } }), get("/metrics", { aggregate: true })]);

        update(content, card("By client and cause", refusalTable(latest.data, clientid || username ? "No refusal matches the search." : "Nothing has been refused."),
            h("small", {}, "Each node keeps 2,000 rows, by client and cause, until it restarts. The counts below are of all clients.")),
        h("div.columns", {}, COUNTED.map(([title, prefixes]) => countCard(title, prefixes, metrics)), unwantedCard(metrics)));
    });
}

export default { refusals: show };
