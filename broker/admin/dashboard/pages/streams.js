// streams.js - streams with their replays, and message queues with their dead letters.
import { api, get, has } from "../api.js";
import { conflictGuard } from "../changes.js";
import { button, card, choice, crumbs, destroyButton, duration, facts, field, h, isConfirmed, number, pill, poll, submit, table, update, when } from "../dom.js";
import { KEY_EXPRESSIONS, amountInput, suggestions } from "../fields.js";
import { messagesCard, messageTable } from "./stream-messages.js";

const kinds = {
    stream: { page: "streams", title: "Streams", setting: "streams", prefix: "$stream/", about: "A stream keeps the messages of a topic filter. Every reader gets all of them, from a time of its choice." },
    queue: { page: "queues", title: "Message queues", setting: "mq", prefix: "$queue/", about: "A queue keeps the messages of a topic filter until one consumer has acknowledged them." },
};

const pathOf = (kind, name) => `/${kind}/${encodeURIComponent(name)}`;
const period = (ms) => (typeof ms === "number" ? duration(ms) : ms);
const typeOf = (c) => (c.is_lastvalue ? "last value" : "regular");
const time = (at) => (at ? when(at) : undefined);

function progress(r) {
    const kind = { done: "good", failed: "bad" }[r.status];

    return h("span", {}, pill(r.status, kind), " ", h("progress", { max: 100, value: r.percent }), ` ${r.percent} % `, r.reason ?? (r.waits_for ? `waits for ${r.waits_for}` : r.warning ?? ""));
}

async function replays(place, name) {
    const rules = (await get("/rules", { limit: 1000 })).data.filter((r) => r.enable).map((r) => r.id);
    const list = h("div", {});
    const form = h("form.bar", {}, field("Rule", choice("rule", rules)), field("From (empty: the start)", h("input", { name: "from", type: "datetime-local", step: 1 })),
        field("Until (empty: now)", h("input", { name: "until", type: "datetime-local", step: 1 })), field("Actions (empty: all)", h("input", { name: "actions", placeholder: "pgsql:kpi, republish" })),
        h("button.main", { disabled: !rules.length }, "Replay"));
    const refresh = async () => update(list, table([
        ["Started", (r) => when(r.started_at)], ["Rule", (r) => r.rule], ["Progress", progress], ["Read", (r) => number(r.read), "number"], ["Matched", (r) => number(r.matched), "number"],
        ["", (r) => button(place, r.status === "running" ? "Cancel" : "Remove", () => api("DELETE", `/stream_replays/${r.id}`),
            { sure: r.status === "running" && `Cancel the replay of ${r.rule}?` })],
    ], (await get("/stream_replays")).data.filter((r) => r.stream === name), "No replay."));

    submit(place, form, (v) => confirm(`Send the stored messages through ${v.rule}, and its results to its actions?`) && api("POST", `${pathOf("stream", name)}/replays`, {
        rule: v.rule, from: v.from ? new Date(v.from).toISOString() : "earliest", until: v.until ? new Date(v.until).toISOString() : "latest",
        actions: v.actions ? v.actions.split(",").map((action) => action.trim()) : undefined,
    }));
    place.append(card("Replay", h("p", {}, "Runs one rule over the stream's past. Only that rule's actions get the results.", !rules.length && " First create or enable a rule."), form, list));
    await refresh();
    poll(place, 1000, refresh);
}

async function deadLetters(place, path, count) {
    place.append(card("Dead letters", count ? h("p", {}, button(place, "Put all back into the queue", () => api("POST", `${path}/dead_letters/retry`)), " ",
        button(place, "Delete all", () => api("DELETE", `${path}/dead_letters`), { kind: "danger", sure: "Delete all dead letters?" })) : "",
    messageTable((await get(`${path}/dead_letters`, { limit: 20 })).data, "No dead letters.")));
}

function exactPeriod(ms) {
    const [unit, size] = Object.entries({ d: 864e5, h: 36e5, min: 6e4, s: 1e3, ms: 1 }).find(([, unitMs]) => ms % unitMs === 0) ?? [];

    return unit ? `${ms / size} ${unit}` : ms;
}

function retentionForm(place, path, opened) {
    const shown = (c) => ({ Retention: exactPeriod(c.data_retention_period) });
    const others = conflictGuard(shown(opened));
    const retention = amountInput("duration", "retention");
    const form = h("form.bar", {}, field("New retention", retention.input), retention.select, h("button", {}, "Change retention"));

    retention.input.required = true;
    submit(place, form, async () => {
        const latest = await get(path);
        const changed = { ...latest, discardable: undefined, data_retention_period: retention.read() };

        others.check(shown(latest), {}, { Retention: retention.read() });
        return await isConfirmed(`Change the retention from ${shown(latest).Retention} to ${retention.read()}?`, "PUT", path, changed) && api("PUT", path, changed);
    });
    return form;
}

async function one(place, kind, name, query) {
    const k = kinds[kind], path = pathOf(kind, name);
    const [c, m] = await Promise.all([get(path), get(`${path}/metrics`)]);
    const own = kind === "queue" ? [["Dispatch strategy", c.dispatch_strategy], ["Redeliveries at most", c.max_redeliveries], ["Dead letters", number(m.dead_letters)]] : [];
    const isBuiltIn = "discardable" in c;
    const older = kind === "queue" ? `$q${name}` : `$s/earliest${name}`;

    const factsOf = (now) => facts([...(isBuiltIn ? [["Discards its oldest", now.discards ? "at its share of the disk" : "no"]]
        : [["Subscribe to", h("code", {}, name.startsWith("/") ? older : k.prefix + name)], ["Topic filter", c.topic_filter]]),
        ["Type", typeOf(c)], ["Key", c.key_expression], ["Retention", period(now.retention_period)], ["Messages", number(now.messages)], ["Bytes", number(now.bytes)],
        ["Oldest", time(now.oldest_at)], ["Newest", time(now.newest_at)], ["Lost to limits", number(now.dropped)], ...own]);
    const figures = h("div.figures", {}, factsOf(m));

    place.append(crumbs(k.page, k.title, name), card("", figures, retentionForm(place, path, c), isBuiltIn ? "" : destroyButton(place, "Delete", `Delete ${name}?`, "DELETE", path, { next: k.page })));
    if (kind === "queue") return deadLetters(place, path, m.dead_letters);
    if (has("GET /stream_replays")) await replays(place, name);
    poll(place, 3000, async () => update(figures, factsOf(await get(`${path}/metrics`))));
    place.append(messagesCard(path, name, query));
    return undefined;
}

// The server has no short form for a field of the payload.
const keyExpression = (typed = "message.from") => typed.trim().replace(/^payload\.([\w.]+)$/, 'json_value(message.payload, "$1")');

function createForm(place, kind) {
    const retention = amountInput("duration", "retention", "", "default");
    const key = h("input", { name: "key", placeholder: "message.from", size: 34, title: "message.from, message.topic, or a field of a JSON payload, such as payload.serial" });
    const form = h("form.bar", {}, field("Name", h("input", { name: "name", required: true })), field("Topic filter", h("input", { name: "filter", required: true, placeholder: "plant/#" })),
        field("Type", choice("type", ["regular", "last value"])), field("Key", key), suggestions(key, KEY_EXPRESSIONS),
        field("Retention", retention.input), retention.select, h("button.main", {}, "Create"));

    submit(place, form, (v) => api("POST", `/${kind}s`, {
        name: v.name, topic_filter: v.filter, is_lastvalue: v.type !== "regular", key_expression: kind === "queue" && v.type === "regular" ? undefined : keyExpression(v.key), data_retention_period: retention.read() || undefined,
    }));
    return form;
}

async function all(place, kind, query) {
    const k = kinds[kind];
    const intro = h("p", {}, k.about, " ", h("a", { href: `#/settings/${k.setting}` }, "Settings"));

    if ((await get(`/${kind}s/config`)).enable === false) {
        place.append(intro, card("", h("p", {}, `${k.title} are off. `, button(place, "Turn on", () => api("PUT", `/${kind}s/config`, { enable: true })))));
        if (kind === "stream" && await get(pathOf(kind, "_parts")).catch(() => false)) place.append(card("", h("a", { href: "#/streams/_parts" }, "Records of parts")));
        return;
    }
    const { data, meta } = await get(`/${kind}s`, { limit: 25, ...query });
    const rows = await Promise.all(data.map(async (c) => ({ ...c, ...(await get(`${pathOf(kind, c.name)}/metrics`)) })));

    place.append(intro, card("", createForm(place, kind), table([
        ["Name", (c) => h("a", { href: `#/${k.page}/${encodeURIComponent(c.name)}` }, c.name)], ["Topic filter", (c) => c.topic_filter], ["Type", typeOf],
        ["Messages", (c) => number(c.messages), "number"], ["Oldest", (c) => time(c.oldest_at)],
        ...(kind === "queue" ? [["Dead letters", (c) => number(c.dead_letters), "number"]] : []),
    ], rows, `No ${kind} yet.`), meta.hasnext ? h("a", { href: `#/${k.page}?cursor=${encodeURIComponent(meta.cursor)}` }, "Next page") : ""));
}

const showOf = (kind) => (place, [name], query) => (name ? one(place, kind, name, query) : all(place, kind, query));

export default { streams: showOf("stream"), queues: showOf("queue") };
