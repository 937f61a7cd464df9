// retained.js - retained messages: find, read, remove.
import { api, get, mayChange } from "../api.js";
import { act, field, h, payloadText, table, values, when } from "../dom.js";
import { pages } from "./clients.js";

async function list(place, query) {
    const form = h("form.bar", {}, field("Topic filter", h("input", { name: "topic", value: query.topic, placeholder: "plant/#" })), h("button.main", {}, "Search"));

    form.addEventListener("submit", (event) => {
        event.preventDefault();
        location.hash = `#/retained?${new URLSearchParams(values(form))}`;
    });
    place.append(form);
    const { data, meta } = await get("/mqtt/retainer/messages", { limit: 50, ...query });

    place.append(h("section.card", {}, table([
        ["Topic", (m) => h("a", { href: `#/retained/${encodeURIComponent(m.topic)}` }, m.topic)],
        ["QoS", (m) => m.qos, "number"], ["Publisher", (m) => m.from_clientid], ["Published", (m) => when(m.publish_at)],
    ], data, "No retained messages found."), pages("retained", query, meta)));
}

async function one(place, topic) {
    const path = `/mqtt/retainer/message/${encodeURIComponent(topic)}`;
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

export default [{ path: "retained", title: "Retained messages", needs: "GET /mqtt/retainer/messages", show }];
