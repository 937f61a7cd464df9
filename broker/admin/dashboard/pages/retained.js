// retained.js - retained messages: find, read, remove.
import { api, get, mayChange } from "../api.js";
import { act, breakable, button, field, h, number, payloadText, searchForm, table, when } from "../dom.js";
import { pageOf } from "../lists.js";
import { pages } from "./clients.js";

const MOST = 10000;
const VALID_FILTER = /^((\+|[^+#/]*)\/)*(\+|#|[^+#/]*)$/;

const messagePath = (topic) => `/mqtt/retainer/message/${encodeURIComponent(topic)}`;

// A text with a wildcard is a topic filter; any other is looked for in the topics. The API neither sorts nor searches.
async function find(text) {
    const isFilter = /[+#]/.test(text);

    if (isFilter && !VALID_FILTER.test(text)) throw new Error(`${text} is no topic filter: + stands for one whole level, and # only for the last.`);
    const { data, meta } = await get("/mqtt/retainer/messages", { limit: MOST, ...isFilter && { topic: text } });
    const exact = text && !isFilter && meta.hasnext && !data.some((m) => m.topic === text) ? (await get("/mqtt/retainer/messages", { topic: text })).data : [];
    const found = [...exact, ...data].filter((m) => isFilter || m.topic.toLowerCase().includes(text.toLowerCase()));

    return { found: found.sort((a, b) => a.topic < b.topic ? -1 : 1), searched: meta.hasnext && data.length };
}

async function deleteAll(messages) {
    for (const { topic } of messages) await api("DELETE", messagePath(topic)).catch((error) => { if (error.status !== 404) throw error; });
}

async function list(place, query) {
    place.append(searchForm("retained", field("Word or topic filter", h("input", { name: "topic", value: query.topic, placeholder: "plant/#" }))));
    const { found, searched } = await find(query.topic ?? "");
    const { shown: data, meta } = pageOf(found, query);

    place.append(searched ? h("p", {}, `Only ${number(searched)} messages were searched. Use a topic filter to see the others.`) : "",
        query.topic && found.length ? h("p", {}, button(place, "Delete all that were found", () => deleteAll(found),
            { kind: "danger", sure: `Delete the ${number(found.length)} retained messages that match "${query.topic}"?` })) : "");
    place.append(h("section.card", {}, table([
        ["Topic", (m) => h("a", { href: `#/retained/${encodeURIComponent(m.topic)}` }, breakable(m.topic))],
        ["QoS", (m) => m.qos, "number"], ["Publisher", (m) => m.from_clientid], ["Published", (m) => when(m.publish_at)],
    ], data, "No retained messages found."), pages("retained", query, meta)));
}

async function one(place, topic) {
    const path = messagePath(topic);
    const message = await get(path);
    const remove = h("button.danger", { onclick: act(place, async () => {
        if (!confirm(`Delete the retained message of "${topic}"?`)) return;
        await api("DELETE", path);
        location.hash = "#/retained";
    }) }, "Delete");

    place.append(h("div.bar", {}, h("strong.grow", {}, topic), mayChange() && remove),
        h("section.card", {}, h("dl", {}, h("dt", {}, "QoS"), h("dd", {}, String(message.qos)), h("dt", {}, "Published"), h("dd", {}, when(message.publish_at)),
            h("dt", {}, "Payload"), h("dd", {}, h("pre", {}, payloadText(message.payload))))));
}

const show = (place, [topic], query) => topic === undefined ? list(place, query) : one(place, topic);

export default { retained: show };
