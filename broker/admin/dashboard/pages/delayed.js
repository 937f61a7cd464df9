// delayed.js - messages that wait for their time under $delayed.
import { api, get } from "../api.js";
import { button, card, crumbs, facts, h, payloadText, table, when } from "../dom.js";
import { pages } from "./clients.js";

const idOf = (node, id) => `${encodeURIComponent(node)}/${encodeURIComponent(id)}`;

async function one(place, node, id) {
    const m = await get(`/mqtt/delayed/messages/${idOf(node, id)}`);

    place.append(crumbs("delayed", "Delayed messages", m.topic), card("", facts([["QoS", m.qos], ["Publisher", m.from_clientid], ["Published", when(m.publish_at)],
        ["Due", when(m.expected_at)], ["Payload", h("pre", {}, payloadText(m.payload))]])));
}

async function show(place, [node, id], query) {
    if (id) return one(place, node, id);
    const { data, meta } = await get("/mqtt/delayed/messages", { limit: 50, ...query });

    place.append(h("p", {}, "A message published to ", h("code", {}, "$delayed/SECONDS/TOPIC"), " waits here. ", h("a", { href: "#/settings/delayed" }, "Limits")), card("", table([
        ["Topic", (m) => h("a", { href: `#/delayed/${idOf(m.node, m.msgid)}` }, m.topic)], ["QoS", (m) => m.qos, "number"], ["Publisher", (m) => m.from_clientid],
        ["Published", (m) => when(m.publish_at)], ["Due", (m) => when(m.expected_at)],
        ["", (m) => button(place, "Delete", () => api("DELETE", `/mqtt/delayed/messages/${idOf(m.node, m.msgid)}`), { kind: "danger", sure: `Delete the message for ${m.topic}?` })],
    ], data, "No message is waiting."), pages("delayed", query, meta)));
    return undefined;
}

export default { delayed: show };
