// integration.js - rules, and the connectors, actions and sources that carry records elsewhere and bring them.
import { api, get } from "../api.js";
import { act, again, button, editor, field, h, number, pill, table, values } from "../dom.js";

const idOf = (part) => `${part.type}:${part.name}`;
const at = (kind, id) => `/${kind}/${encodeURIComponent(id)}`;
const state = (p) => !p.enable ? pill("off") : pill(p.status, p.status === "connected" ? "good" : p.status === "disconnected" ? "bad" : "warn");

// ---- connectors, actions, sources

// Settings are changed whole; what only an answer has is not among them.
const SHOWN = ["type", "name", "status", "status_reason", "node_status", "actions", "sources", "rules", "metrics", "node_metrics", "created_at", "last_modified_at"];
const settingsOf = (part) => Object.fromEntries(Object.entries(part).filter(([key]) => !SHOWN.includes(key)));

async function failed(place, id) {
    const path = `${at("actions", id)}/failed`;
    const { data } = await get(path, { limit: 100 });
    const fields = [...new Set(data.flatMap(Object.keys))];

    return h("section.card", {}, h("div.bar.middle", {}, h("h2.grow", {}, "Records that were refused"),
        data.length > 0 && [button(place, "Send all again", () => api("POST", `${path}/retry`)), button(place, "Drop all", () => api("DELETE", path), { kind: "danger", sure: "Drop them for good?" })]),
    table(fields.map((f) => [f, (r) => typeof r[f] === "object" ? JSON.stringify(r[f]) : String(r[f] ?? "")]), data, "None."));
}

async function part(place, kind, id) {
    const path = at(kind, id);
    const it = await get(path);
    const text = editor("Settings", settingsOf(it), 18);

    place.append(h("p", {}, h("a", { href: "#/bridges" }, "Bridges"), ` / ${id}`),
        h("div.bar.middle", {}, state(it), h("span.grow", {}, it.status_reason),
            button(place, "Connect", () => api("POST", `${path}/start`)),
            button(place, it.enable ? "Turn off" : "Turn on", () => api("PUT", `${path}/enable/${!it.enable}`)),
            button(place, "Remove", async () => { await api("DELETE", path); location.hash = "#/bridges"; }, { kind: "danger", sure: `Remove ${id}?` })),
        it.node_status?.length > 1 ? h("section.card", {}, table([["Node", (n) => n.node], ["State", (n) => state({ ...n, enable: true })], ["Why", (n) => n.status_reason]], it.node_status, "")) : "",
        h("section.card", {}, h("h2", {}, "Settings"), text, h("p", {}, button(place, "Save", () => api("PUT", path, JSON.parse(text.value)), { kind: "main" }))));
    if (kind !== "actions") return;
    const { metrics } = await get(`${path}/metrics`);

    place.append(h("section.card", {}, h("h2", {}, "What became of its records"), h("dl", {}, Object.entries(metrics).flatMap(([key, value]) =>
        [h("dt", {}, key), h("dd", {}, number(value))]))), await failed(place, id));
}

function added(place, kind, sample) {
    const text = editor(`Settings of new ${kind}`, sample, 8);

    return h("details", {}, h("summary", {}, "Add one"), text,
        h("p", {}, button(place, "Try", () => api("POST", `/${kind}_probe`, JSON.parse(text.value))), " ",
            button(place, "Add", () => api("POST", `/${kind}`, JSON.parse(text.value)), { kind: "main" })));
}

async function bridges(place, [kind, id]) {
    if (id !== undefined) return part(place, kind, id);
    const [connectors, actions, sources] = await Promise.all(["connectors", "actions", "sources"].map((k) => get(`/${k}`)));
    const metrics = new Map(await Promise.all(actions.slice(0, 100).map(async (a) => [a, (await get(`${at("actions", idOf(a))}/metrics`)).metrics])));
    const figure = (name) => [(a) => number(metrics.get(a)?.[name]), "number"];
    const name = (k) => (p) => h("a", { href: `#/bridges/${k}/${encodeURIComponent(idOf(p))}` }, idOf(p));

    place.append(
        h("section.card", {}, h("h2", {}, "Connectors"), table([["Name", name("connectors")], ["State", state], ["Why", (c) => c.status_reason],
            ["Used by", (c) => [...c.actions ?? [], ...c.sources ?? []].join(", ")]], connectors, "Nothing is connected."),
        added(place, "connectors", { type: "http", name: "cloud", url: "https://example.com" })),
        h("section.card", {}, h("h2", {}, "Actions: what rules send"), table([["Name", name("actions")], ["State", state], ["Waiting", ...figure("queuing")], ["Sent", ...figure("success")],
            ["Refused", ...figure("failed_records")], ["Dropped", ...figure("dropped")], ["Why", (a) => a.status_reason]], actions, "Rules send nothing elsewhere."),
        added(place, "actions", { type: "http", name: "to_cloud", connector: "cloud", parameters: { method: "post", path: "/events" } })),
        h("section.card", {}, h("h2", {}, "Sources: what comes in"), table([["Name", name("sources")], ["State", state], ["Connector", (s) => s.connector], ["Why", (s) => s.status_reason]],
            sources, "Nothing is fetched."), added(place, "sources", { type: "mqtt", name: "from_plant", connector: "plant", parameters: { topic: "plant/#", qos: 1 } })));
    return undefined;
}

// ---- rules

const EVENT = { event_type: "message_publish", topic: "plant/oven/1", clientid: "plc7", username: "joe", qos: 1, payload: '{"temp": 21.5}' };

function ruleForm(place, rule) {
    const sql = h("textarea", { name: "sql", rows: 5, spellcheck: "false", required: true, "aria-label": "SQL" }, rule.sql);
    const actions = editor("Actions", rule.actions, 5);
    const context = editor("An event to try it on", EVENT, 8);
    const result = h("pre", { role: "status" });
    const form = h("form.card", {},
        h("div.bar", {}, field("Identifier", h("input", { name: "id", value: rule.id, readonly: Boolean(rule.id), pattern: "[0-9A-Za-z_\\-]*" })), field("Description", h("input", { name: "description", value: rule.description }))),
        h("h2", {}, "SQL"), sql, h("h2", {}, "Actions"), actions, h("p", {}, h("button.main", {}, "Save")));

    form.addEventListener("submit", act(place, async () => {
        const { id, ...rest } = values(form);
        const saved = { ...rest, actions: JSON.parse(actions.value) };

        await (rule.id ? api("PUT", at("rules", rule.id), saved) : api("POST", "/rules", id ? { id, ...saved } : saved));
        location.hash = "#/rules";
        again();
    }));
    place.append(form, h("section.card", {}, h("h2", {}, "Try it"), context, h("p", {}, h("button", { type: "button", onclick: act(place, async () => {
        result.textContent = "";
        result.textContent = JSON.stringify(await api("POST", "/rule_test", { sql: sql.value, context: JSON.parse(context.value) }), null, 2);
    }) }, "Try")), result));
}

// Why a rule failed, and on what: an event, or what one of its actions got.
async function failures(id) {
    const { node_metrics } = await get(`${at("rules", id)}/metrics`);
    const all = node_metrics.flatMap(({ node, failures }) => (failures ?? []).map((f) => ({ node, ...f })));

    return all.length === 0 ? "" : h("section.card", {}, h("h2", {}, "Why it failed"), table([["Reason", (f) => f.reason], ["Times", (f) => number(f.count), "number"],
        ["Last", (f) => new Date(f.last_at).toLocaleString()], ["Node", (f) => f.node], ["Example", (f) => h("code", {}, f.example)]], all, ""));
}

async function rules(place, [id]) {
    if (id !== undefined) {
        place.append(h("p", {}, h("a", { href: "#/rules" }, "Rules"), ` / ${id || "new"}`));
        if (id) place.append(await failures(id));
        return ruleForm(place, id ? await get(at("rules", id)) : { sql: 'SELECT payload.temp as temp, clientid FROM "plant/#"', actions: [{ function: "console" }], description: "" });
    }
    const { data } = await get("/rules", { limit: 1000 });
    const metrics = new Map(await Promise.all(data.slice(0, 100).map(async (r) => [r, (await get(`${at("rules", r.id)}/metrics`)).metrics])));
    const figure = (...names) => [(r) => number(metrics.has(r) ? names.reduce((sum, name) => sum + (metrics.get(r)[name] ?? 0), 0) : undefined), "number"];
    const known = new Set((await get("/actions")).map(idOf));
    const missing = (r) => r.actions.filter((a) => typeof a === "string" && !known.has(a));
    const ruleState = (r) => !r.enable ? pill("off") : missing(r).length > 0 ? pill(`missing action: ${missing(r).join(", ")}`, "bad") : pill("on", "good");

    place.append(h("div.bar", {}, h("a.button", { href: "#/rules/" }, "New rule")), h("section.card", {}, table([
        ["Rule", (r) => h("a", { href: `#/rules/${encodeURIComponent(r.id)}` }, r.id)], ["State", ruleState],
        ["SQL", (r) => h("code", {}, r.sql)], ["Matched", ...figure("matched")], ["Passed", ...figure("passed")],
        ["No result", ...figure("failed.no_result")], ["Error", ...figure("failed.exception")], ["Action failed", ...figure("actions.failed", "actions.discarded")],
        ["Actions", (r) => r.actions.map((a) => typeof a === "string" ? a : a.function).join(", ")],
        ["", (r) => [button(place, r.enable ? "Turn off" : "Turn on", () => api("PUT", at("rules", r.id), { enable: !r.enable })), " ",
            button(place, "Remove", () => api("DELETE", at("rules", r.id)), { kind: "danger", sure: `Remove the rule ${r.id}?` })]],
    ], data, "There are no rules.")));
    return undefined;
}

export default [
    { path: "rules", title: "Rules", needs: "GET /rules", show: rules },
    { path: "bridges", title: "Bridges", needs: "GET /connectors", show: bridges },
];
