// topics.js - the subscriptions, as a list and as a tree of their topic filters.
import { get } from "../api.js";
import { field, h, number, table, values } from "../dom.js";
import { endSuspended, link, pages } from "./clients.js";

const MOST = 10000;

async function subscriptions(place, _, query) {
    const form = h("form.bar", {},
        field("Topic filter", h("input", { name: "topic", value: query.topic })),
        field("Matches topic", h("input", { name: "match_topic", value: query.match_topic, placeholder: "plant/press/state" })),
        field("Client ID", h("input", { name: "clientid", value: query.clientid })),
        field("Shared group", h("input", { name: "share_group", value: query.share_group })),
        h("button.main", {}, "Search"));

    form.addEventListener("submit", (event) => {
        event.preventDefault();
        location.hash = `#/subscriptions?${new URLSearchParams(values(form))}`;
    });
    place.append(form);
    const { data, meta } = await get("/subscriptions", { limit: 50, ...query });

    place.append(h("section.card", {}, table([
        ["Topic filter", (s) => s.topic + (s.suspended ? " (suspended: access denied)" : "")], ["Client", (s) => link(s.clientid)], ["QoS", (s) => s.qos, "number"],
        ["No local", (s) => s.nl ? "yes" : ""], ["Retain as published", (s) => s.rap ? "yes" : ""], ["Durable", (s) => s.durable ? "yes" : ""],
        ["", (s) => s.suspended ? endSuspended(place, "End for all denied clients", { topic: s.topic }, `to ${s.topic}`) : ""],
    ], data, "No subscriptions found."), pages("subscriptions", query, meta)));
    await tree(place);
}

function branch(topics) {
    const levels = new Map();

    for (const topic of topics) {
        const [first, ...rest] = topic;

        if (!levels.has(first)) levels.set(first, { ends: false, below: [] });
        if (rest.length) levels.get(first).below.push(rest);
        else levels.get(first).ends = true;
    }
    return [...levels].sort(([a], [b]) => a.localeCompare(b)).map(([name, { below }]) => {
        if (!below.length) return h("div.leaf", {}, h("code", {}, name || "(empty)"));
        const open = h("details.level", {}, h("summary", {}, h("code", {}, name || "(empty)"), ` ${number(below.length)}`));

        open.addEventListener("toggle", () => open.append(...branch(below)), { once: true });    // built when it is opened
        return open;
    });
}

async function tree(place) {
    const { data, meta } = await get("/topics", { limit: MOST });

    place.append(h("section.card", {}, h("h2", {}, "Subscribed topics"), meta.hasnext && h("p", {}, `The first ${number(MOST)} of ${number(meta.count)}.`), data.length ? branch([...new Set(data.map((t) => t.topic))].map((t) => t.split("/")))
        : h("p.empty", {}, "Nobody subscribes to anything.")));
}

export default { subscriptions };
