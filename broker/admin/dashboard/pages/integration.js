// integration.js - connectors, actions and sources: their lists, forms, counters and dead letters.
import { essentialsOf } from "../alternatives.js";
import { api, get, mayChange } from "../api.js";
import { DISABLED_ACTION } from "../changes.js";
import { act, button, card, createLink, crumbs, duration, facts, field, goTo, h, number, pill, poll, searchForm, table, update, when } from "../dom.js";
import { labelOf } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas, withFields, without } from "../form.js";
import { placeOfConnector } from "../manual.js";
import { lockOf, lockWithin } from "../locks.js";
import { pages } from "./clients.js";

export const idOf = (part) => `${part.type}:${part.name}`;
export const at = (kind, id) => `/${kind}/${encodeURIComponent(id)}`;
export const partLink = (kind, part) => h("a", { href: `#/connectors${at(kind, idOf(part))}` }, idOf(part));
export const state = (p) => !p.enable ? pill("disabled") : pill(p.status, p.status === "connected" ? "good" : p.status === "disconnected" ? "bad" : "warn");

const SINGULAR = { connectors: "connector", actions: "action", sources: "source" };
const NOT_SETTINGS = ["type", "name", "status", "status_reason", "error", "node_status", "actions", "sources", "rules", "metrics", "node_metrics", "created_at", "last_modified_at"];
// A connection string stands for the hub's name, the identity and its key.
const IOT_HUB_FIRST = ["name", "connection_string", "tier"];
const COMMON_TYPES = ["http", "mqtt", "kafka_producer", "pgsql", "mysql", "influxdb", "azure_event_hub_producer", "azure_iot_hub", "azure_data_lake"];
const EVERY_MS = 2000;
const DEAD_LETTERS_SHOWN = 100;
const DRAIN_POLL_MS = 1000;
const ACTIONS_PER_PAGE = 50;    // each action's counters take one request
const USERS_SHOWN = 10;    // of a connector

// The actions, each with `metrics` and `backlogMs`, the age of its oldest queued record on any node.
function withMetrics(actions) {
    return Promise.all(actions.map(async (action) => {
        const { metrics = {}, node_metrics: nodes = [] } = await get(`${at("actions", idOf(action))}/metrics`).catch((error) => {
            if (error.status !== 404) throw error;
            return {};    // an action that never ran has no queue
        });

        return { ...action, metrics, backlogMs: Math.max(0, ...nodes.map((node) => node.backlog_age_ms ?? 0)) };
    }));
}

export const actionsWithMetrics = async () => withMetrics(await get("/actions"));

// A connector has no queue and sends no records, so the other options do nothing there.
function withoutQueueOptions(schema) {
    const options = schema.properties.resource_opts;
    const unused = Object.keys(options?.properties ?? {}).filter((key) => !["health_check_interval", "request_timeout", "max_reconnect_interval"].includes(key));

    return unused.length ? { ...schema, properties: { ...schema.properties,
        resource_opts: { ...options, title: "Health checks", description: "", properties: without(options.properties, unused) } } } : schema;
}

// The form of the `existing` connector, action or source. Without one it makes a new one, and then calls created(part).
export function partForm(kind, type, typeSchema, connectors, { existing, created }) {
    const names = connectors.filter((c) => c.type === type).map((c) => c.name);
    const schema = withFields(kind === "connectors" ? withoutQueueOptions(typeSchema) : typeSchema, { ...existing ? {} : { name: NAME_FIELD }, ...kind === "connectors" ? {} : { connector: { enum: names } } });
    const isFirst = (path) => kind !== "connectors" || type !== "azure_iot_hub" || IOT_HUB_FIRST.includes(path) || existing;

    return schemaForm({
        schema,
        value: existing ? without(existing, NOT_SETTINGS) : kind === "connectors" ? { server: schema.properties.server?.default || undefined } : { connector: names[0] },
        first: essentialsOf(schema, existing).filter(isFirst),
        configKey: existing && `${kind}.${type}.${existing.name}`,
        manual: placeOfConnector(type),
        saveText: existing ? "Save" : "Create",
        test: (settings) => api("POST", `/${kind}_probe?report=true`, { name: existing?.name, ...settings, type }),
        reload: existing && (async () => without(await get(at(kind, idOf(existing))), NOT_SETTINGS)),
        save: (settings) => existing ? api("PUT", at(kind, idOf(existing)), settings) : api("POST", `/${kind}`, { ...settings, type }),
        done: created,
    });
}

// The choices of formByChoice() for these names of `types`, with the common ones first.
export function typeChoices(types, names = Object.keys(types)) {
    const choices = (group, members) => members.map((type) => [type, types[type].title, group]);

    return [...choices("Common", COMMON_TYPES.filter((type) => names.includes(type))), ...choices("Others", names.filter((type) => !COMMON_TYPES.includes(type)))];
}

async function create(place, kind) {
    const [{ [kind]: types }, connectors] = await Promise.all([schemas(), get("/connectors")]);
    const usable = Object.keys(types).filter((type) => kind === "connectors" || connectors.some((c) => c.type === type));

    place.append(crumbs("connectors", "Connectors", `New ${SINGULAR[kind]}`), usable.length === 0
        ? h("p", {}, `Every ${SINGULAR[kind]} uses a connector, and there is no suitable one yet. `, createLink("connectors/connectors/", "Create connector"))
        : formByChoice("Type", typeChoices(types, usable), (type) => partForm(kind, type, types[type], connectors, { created: () => goTo("connectors") }),
            kind === "connectors" ? "" : undefined));
}

// `id` is that of an action, or "rule:NAME".
export async function deadLetters(place, id) {
    const path = `${at("actions", id)}/failed`;
    const { data } = await get(path, { limit: DEAD_LETTERS_SHOWN });
    const isRule = id.startsWith("rule:");
    const one = (letter) => `?${new URLSearchParams({ node: letter.node, id: letter.id })}`;

    return card("Dead letters", data.length > 0 && h("div.bar", {}, button(place, "Retry all", () => api("POST", `${path}/retry`)),
        button(place, "Purge all", () => api("DELETE", path), { kind: "danger", sure: `Delete all dead letters of this ${isRule ? "rule" : "action"}?` })),
    data.length > 0 && h("p", {}, h("small", {}, isRule ? "Save the corrected rule first. Retry runs only this rule, and a message for which it fails again returns here."
        : "Retry queues a record anew. If it is refused again, it returns here, and its attempts count from that retry.")),
    table([
        ["Last attempt", (l) => when(l.last_at)], ["Attempts", (l) => number(l.attempts), "number"], ["Reason", (l) => l.reason],
        ["Record", (l) => h("details", {}, h("summary", {}, "Show"), h("pre", {}, JSON.stringify(l.record, null, 2)))],
        ["", (l) => [button(place, "Retry", () => api("POST", `${path}/retry${one(l)}`)), " ",
            button(place, "Purge", () => api("DELETE", path + one(l)), { kind: "danger", sure: "Delete this dead letter?" })]],
    ], data, "There are no dead letters now. A record that is retried and refused again returns here."), data.length >= DEAD_LETTERS_SHOWN && h("p", {}, `Only the oldest ${DEAD_LETTERS_SHOWN} of each node are shown.`));
}

async function actionCounters(place, id) {
    const { metrics, node_metrics: nodes } = await get(`${at("actions", id)}/metrics`);
    const oldestMs = Math.max(0, ...nodes.map((node) => node.backlog_age_ms ?? 0));

    return [card("Records", facts([["Queued", number(metrics.queuing)], ["Oldest queued", metrics.queuing ? duration(oldestMs) : undefined], ["Sent", number(metrics.success)],
        ["Dead letters", number(metrics.failed_records)], ["Dropped", number(metrics.dropped)]]),
    h("details", {}, h("summary", {}, "All counters"), facts(Object.entries(metrics).map(([key, value]) => [labelOf(key.replaceAll(".", ": ")), number(value)])))),
    await deadLetters(place, id)];
}

const backlogText = (figures) => `${number(figures.queuing)} queued records and ${number(figures.failed_records)} dead letters`;

async function backlogOf(path) {
    const { metrics } = await get(`${path}/metrics`).catch((error) => {
        if (error.status !== 404) throw error;
        return { metrics: { queuing: 0, failed_records: 0 } };
    });

    return metrics;
}

async function remove(path, query = "") {
    await api("DELETE", path + query);
    location.hash = "#/connectors";
}

// Ends without deleting when `status` has left the page. Dead letters stay, as an orphaned queue.
async function sendAndDelete(action, path, status) {
    if (!action.enable) await api("PUT", `${path}/enable/true`);
    for (let backlog = await backlogOf(path); backlog.queuing > 0; backlog = await backlogOf(path)) {
        status.textContent = `Sending: ${number(backlog.queuing)} records are left. Keep this page open; the action is deleted when none is.`;
        await new Promise((resolve) => { setTimeout(resolve, DRAIN_POLL_MS); });
        if (!status.isConnected) return;
    }
    if (status.isConnected) await remove(path, "?keep_queue=true");
}

function checkUnused(part) {
    const users = ["action", "source", "rule"].flatMap((kind) => (part[`${kind}s`] ?? []).map((name) => `${kind} ${name}`));

    if (users.length > 0) throw new Error(`${idOf(part)} is still in use. Remove it from these first: ${users.join(", ")}.`);
}

// Only the choice "Discard and delete" loses records, also if some arrive after the question.
async function askToDeleteAction(place, action, path) {
    const id = idOf(action);

    checkUnused(action);
    const backlog = await backlogOf(path);

    if (backlog.queuing + backlog.failed_records === 0) {
        if (confirm(`Delete ${id}? Its queue is empty.`)) await remove(path, "?keep_queue=true");
        return;
    }
    const status = h("p", { role: "status" }, "Records that are kept wait as an orphaned queue, which you can move to another action or purge later.");
    const choice = (text, run, kind = "") => h(`button${kind}`, { type: "button", onclick: act(place, run) }, text);
    const question = h("section.card.question", { role: "alertdialog", "aria-label": `Delete ${id}` },
        h("h2", {}, `Delete ${id} with ${backlogText(backlog)}?`), status,
        h("div.bar", {}, backlog.queuing > 0 && choice("Send, then delete", () => sendAndDelete(action, path, status)),
            choice("Keep records and delete", () => remove(path, "?keep_queue=true")),
            choice("Discard and delete", () => remove(path), ".danger"),
            choice("Cancel", () => question.remove())));

    place.querySelector(".question")?.remove();
    place.querySelector(".state").before(question);
    question.querySelector("button:last-child").focus();
}

function deleteButton(place, kind, part) {
    const path = at(kind, idOf(part));
    const sure = async () => {
        checkUnused(await get(path));
        return `Delete ${idOf(part)}?`;
    };

    if (kind !== "actions") return button(place, "Delete", () => remove(path), { kind: "danger", sure });
    return mayChange() && h("button.danger", { type: "button", onclick: act(place, () => askToDeleteAction(place, part, path)) }, "Delete");
}

async function moveQueue(id, action) {
    let remaining = 1;

    while (remaining > 0) ({ remaining } = await api("POST", `${at("orphaned_queues", id)}/move`, { action }));
}

function orphanedQueues(place, queues, actions) {
    const controls = (queue) => {
        const target = h("select", { "aria-label": `Action that sends ${queue.id}` }, actions.map((a) => h("option", {}, idOf(a))));

        return [mayChange() && actions.length > 0 && [target, " ", button(place, "Send", () => moveQueue(queue.id, target.value),
            { sure: `Give the ${backlogText(queue)} of ${queue.id} to the selected action?` }), " "],
        button(place, "Purge", () => api("DELETE", at("orphaned_queues", queue.id)), { kind: "danger", sure: `Discard the ${backlogText(queue)} of ${queue.id}?` })];
    };

    return queues.length === 0 ? "" : card("Orphaned queues",
        h("p", {}, "The actions of these queues were renamed or removed. Create an action of the same name, or let another action send the records."),
        table([["Former action", (q) => q.id], ["Queued", (q) => number(q.queuing), "number"], ["Oldest", (q) => q.queuing ? duration(q.backlog_age_ms) : undefined],
            ["Dead letters", (q) => number(q.failed_records), "number"], ["Nodes", (q) => q.nodes.join(", ")], ["", controls]], queues, ""));
}

async function stateOf(place, kind, id, it) {
    const [path, key] = [at(kind, id), `${kind}.${it.type}.${it.name}`];

    return [h("div.bar.middle", {}, state(it), h("span.grow", {}, it.status_reason),
        button(place, "Reconnect", () => api("POST", `${path}/start`)),
        !lockOf(`${key}.enable`) && button(place, it.enable ? "Disable" : "Enable", () => api("PUT", `${path}/enable/${!it.enable}`),
            { sure: it.enable && `Disable ${id}? ${kind === "actions" ? DISABLED_ACTION : "No data passes through it until it is enabled."}` }),
        !lockWithin(key) && deleteButton(place, kind, it)),
    it.node_status?.length > 1 && card("Nodes", table([["Node", (n) => n.node], ["Status", (n) => state({ ...n, enable: it.enable })], ["Reason", (n) => n.status_reason]], it.node_status, "")),
    kind === "actions" && await actionCounters(place, id).catch((error) => { if (error.status !== 404) throw error; })];
}

async function edit(place, kind, id) {
    const [it, { [kind]: types }, connectors] = await Promise.all([get(at(kind, id)), schemas(), get("/connectors")]);
    const head = h("div.state", {}, await stateOf(place, kind, id, it));

    place.append(crumbs("connectors", "Connectors", `${labelOf(SINGULAR[kind])} ${id}`), head, partForm(kind, it.type, types[it.type] ?? { properties: {} }, connectors, { existing: it }));
    return poll(place, EVERY_MS, async () => update(head, await stateOf(place, kind, id, await get(at(kind, id)))));
}

function usersOf(connector) {
    const names = [...connector.actions ?? [], ...connector.sources ?? []];

    return names.slice(0, USERS_SHOWN).join(", ") + (names.length > USERS_SHOWN ? ` and ${number(names.length - USERS_SHOWN)} more` : "");
}

// The actions that the query's search and page select, and the `meta` of pages().
function actionPage(actions, { search = "", page: asked }) {
    const found = actions.filter((a) => `${idOf(a)} ${a.enable ? a.status : "disabled"}`.toLowerCase().includes(search.toLowerCase()));
    const last = Math.ceil(found.length / ACTIONS_PER_PAGE);
    const page = Math.max(1, Math.min(Math.trunc(asked) || 1, last));

    return { shown: found.slice((page - 1) * ACTIONS_PER_PAGE, page * ACTIONS_PER_PAGE), meta: { page, count: found.length, hasnext: page < last } };
}

async function show(place, [kind, id], query) {
    if (Object.hasOwn(SINGULAR, kind)) return id ? edit(place, kind, id) : create(place, kind);
    const [connectors, actions, sources, orphans] = await Promise.all(["/connectors", "/actions", "/sources", "/orphaned_queues"].map((path) => get(path)));
    const { shown, meta } = actionPage(actions, query);
    const isPaged = shown.length < actions.length;
    const list = (which, ...content) => h("section.card", {},
        h("div.bar.middle", {}, h("h2.grow", {}, labelOf(which)), createLink(`connectors/${which}/`, `Create ${SINGULAR[which]}`)), content);
    const partTable = (which, columns, rows, nothing = `There are no ${which}.`) => table([["Name", (p) => partLink(which, p)], ["Status", state], ...columns, ["Reason", (p) => p.status_reason]], rows, nothing);
    const figure = (name) => [(a) => number(a.metrics?.[name]), "number"];
    const actionTable = (rows) => partTable("actions", [["Queued", ...figure("queuing")], ["Sent", ...figure("success")], ["Dead letters", ...figure("failed_records")], ["Dropped", ...figure("dropped")]],
        rows, isPaged ? "No actions found." : undefined);
    const actionRows = h("div", {}, actionTable(shown));

    place.append(h("div.bar.middle", {}, h("span.grow", {}, "A connector reaches a server. Rules send to it through actions and receive from it through sources.")),
    orphanedQueues(place, orphans.data, actions),
    list("connectors", partTable("connectors", [["Used by", usersOf]], connectors)),
    list("actions", (isPaged || Boolean(query.search)) && searchForm("connectors", field("Name or status", h("input", { name: "search", value: query.search }))),
        actionRows, isPaged && pages("connectors", query, meta)),
    list("sources", partTable("sources", [["Connector", (s) => s.connector]], sources)));
    update(actionRows, actionTable(await withMetrics(shown)));
    return undefined;
}

export default [{ path: "connectors", formerPath: "bridges", title: "Connectors", needs: "GET /connectors", show }];
