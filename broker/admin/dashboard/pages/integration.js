// integration.js - connectors, actions and sources: their lists, forms, counters and dead letters.
import { api, get } from "../api.js";
import { again, button, card, createLink, crumbs, duration, facts, goTo, h, number, pill, table, when } from "../dom.js";
import { labelOf } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas, withFields, without } from "../form.js";
import { lockOf, lockWithin } from "../locks.js";

export const idOf = (part) => `${part.type}:${part.name}`;
export const at = (kind, id) => `/${kind}/${encodeURIComponent(id)}`;
export const partLink = (kind, part) => h("a", { href: `#/connectors${at(kind, idOf(part))}` }, idOf(part));
export const state = (p) => !p.enable ? pill("disabled") : pill(p.status, p.status === "connected" ? "good" : p.status === "disconnected" ? "bad" : "warn");

const SINGULAR = { connectors: "connector", actions: "action", sources: "source" };
const NOT_SETTINGS = ["type", "name", "status", "status_reason", "error", "node_status", "actions", "sources", "rules", "metrics", "node_metrics", "created_at", "last_modified_at"];
const COMMON = ["enable", "description", "tags", "resource_opts", "fallback_actions", "ssl", "oauth2", "will", "connect_properties", "identities"];
const DEAD_LETTERS_SHOWN = 100;

// The actions, each with `metrics` and `backlogMs`, the age of its oldest queued record on any node.
export async function actionsWithMetrics() {
    return Promise.all((await get("/actions")).map(async (action) => {
        const { metrics = {}, node_metrics: nodes = [] } = await get(`${at("actions", idOf(action))}/metrics`).catch((error) => {
            if (error.status !== 404) throw error;
            return {};    // an action that never ran has no queue
        });

        return { ...action, metrics, backlogMs: Math.max(0, ...nodes.map((node) => node.backlog_age_ms ?? 0)) };
    }));
}

// `existing` is undefined for a new one.
function partForm(kind, type, typeSchema, connectors, existing) {
    const names = connectors.filter((c) => c.type === type).map((c) => c.name);
    const schema = withFields(typeSchema, { ...existing ? {} : { name: NAME_FIELD }, ...kind === "connectors" ? {} : { connector: { enum: names } } });

    return schemaForm({
        schema,
        value: existing ? without(existing, NOT_SETTINGS) : kind === "connectors" ? { server: schema.properties.server?.default || undefined } : { connector: names[0] },
        first: Object.keys(schema.properties).filter((name) => !COMMON.includes(name)),
        configKey: existing && `${kind}.${type}.${existing.name}`,
        saveText: existing ? "Save" : "Create",
        test: (settings) => api("POST", `/${kind}_probe`, { name: existing?.name, ...settings, type }),
        save: (settings) => existing ? api("PUT", at(kind, idOf(existing)), settings) : api("POST", `/${kind}`, { ...settings, type }),
        done: () => !existing && goTo("connectors"),
    });
}

async function create(place, kind) {
    const [{ [kind]: types }, connectors] = await Promise.all([schemas(), get("/connectors")]);
    const usable = Object.keys(types).filter((type) => kind === "connectors" || connectors.some((c) => c.type === type));

    place.append(crumbs("connectors", "Connectors", `New ${SINGULAR[kind]}`), usable.length === 0
        ? h("p", {}, `Every ${SINGULAR[kind]} uses a connector, and there is no suitable one yet. `, createLink("connectors/connectors/", "Create connector"))
        : formByChoice("Type", usable.map((type) => [type, types[type].title]), (type) => partForm(kind, type, types[type], connectors)));
}

async function deadLetters(place, id) {
    const path = `${at("actions", id)}/failed`;
    const { data } = await get(path, { limit: DEAD_LETTERS_SHOWN });
    const one = (letter) => `?${new URLSearchParams({ node: letter.node, id: letter.id })}`;

    return card("Dead letters", data.length > 0 && h("div.bar", {}, button(place, "Retry all", () => api("POST", `${path}/retry`)),
        button(place, "Purge all", () => api("DELETE", path), { kind: "danger", sure: "Delete all dead letters of this action?" })),
    table([
        ["Last attempt", (l) => when(l.last_at)], ["Attempts", (l) => number(l.attempts), "number"], ["Reason", (l) => l.reason],
        ["Record", (l) => h("details", {}, h("summary", {}, "Show"), h("pre", {}, JSON.stringify(l.record, null, 2)))],
        ["", (l) => [button(place, "Retry", () => api("POST", `${path}/retry${one(l)}`)), " ",
            button(place, "Purge", () => api("DELETE", path + one(l)), { kind: "danger", sure: "Delete this dead letter?" })]],
    ], data, "The target has refused no record."), data.length >= DEAD_LETTERS_SHOWN && h("p", {}, `Only the oldest ${DEAD_LETTERS_SHOWN} of each node are shown.`));
}

async function actionCounters(place, id) {
    const { metrics, node_metrics: nodes } = await get(`${at("actions", id)}/metrics`);
    const oldestMs = Math.max(0, ...nodes.map((node) => node.backlog_age_ms ?? 0));

    place.append(card("Records", facts([["Queued", number(metrics.queuing)], ["Oldest queued", metrics.queuing ? duration(oldestMs) : undefined], ["Sent", number(metrics.success)],
        ["Dead letters", number(metrics.failed_records)], ["Dropped", number(metrics.dropped)]]),
    h("details", {}, h("summary", {}, "All counters"), facts(Object.entries(metrics).map(([key, value]) => [labelOf(key.replaceAll(".", ": ")), number(value)])))),
    await deadLetters(place, id));
}

async function edit(place, kind, id) {
    const path = at(kind, id);
    const [it, { [kind]: types }, connectors] = await Promise.all([get(path), schemas(), get("/connectors")]);
    const key = `${kind}.${it.type}.${it.name}`;

    place.append(crumbs("connectors", "Connectors", `${labelOf(SINGULAR[kind])} ${id}`),
        h("div.bar.middle", {}, state(it), h("span.grow", {}, it.status_reason),
            button(place, "Reconnect", () => api("POST", `${path}/start`)),
            !lockOf(`${key}.enable`) && button(place, it.enable ? "Disable" : "Enable", () => api("PUT", `${path}/enable/${!it.enable}`)),
            !lockWithin(key) && button(place, "Delete", async () => { await api("DELETE", path); location.hash = "#/connectors"; }, { kind: "danger", sure: `Delete ${id}?` })),
        it.node_status?.length > 1 ? card("Nodes", table([["Node", (n) => n.node], ["Status", (n) => state({ ...n, enable: it.enable })], ["Reason", (n) => n.status_reason]], it.node_status, "")) : "");
    if (kind === "actions") await actionCounters(place, id).catch((error) => { if (error.status !== 404) throw error; });
    place.append(partForm(kind, it.type, types[it.type] ?? { properties: {} }, connectors, it));
}

async function show(place, [kind, id]) {
    if (Object.hasOwn(SINGULAR, kind)) return id ? edit(place, kind, id) : create(place, kind);
    const [connectors, actions, sources] = await Promise.all([get("/connectors"), actionsWithMetrics(), get("/sources")]);
    const figure = (name) => [(a) => number(a.metrics[name]), "number"];
    const list = (which, columns, rows) => h("section.card", {},
        h("div.bar.middle", {}, h("h2.grow", {}, labelOf(which)), createLink(`connectors/${which}/`, `Create ${SINGULAR[which]}`)),
        table([["Name", (p) => partLink(which, p)], ["Status", state], ...columns, ["Reason", (p) => p.status_reason]], rows, `There are no ${which}.`));

    place.append(h("div.bar.middle", {}, h("span.grow", {}, "A connector reaches a server. Rules send to it through actions and receive from it through sources."),
        h("button", { onclick: again }, "Refresh")),
    list("connectors", [["Used by", (c) => [...c.actions ?? [], ...c.sources ?? []].join(", ")]], connectors),
    list("actions", [["Queued", ...figure("queuing")], ["Sent", ...figure("success")], ["Dead letters", ...figure("failed_records")], ["Dropped", ...figure("dropped")]], actions),
    list("sources", [["Connector", (s) => s.connector]], sources));
    return undefined;
}

export default [{ path: "connectors", formerPath: "bridges", title: "Connectors", needs: "GET /connectors", show }];
