// integration.js - connectors, actions and sources: their lists, forms and counters.
import { essentialsOf } from "../alternatives.js";
import { api, get, getOr, mayChange } from "../api.js";
import { DISABLED_ACTION } from "../changes.js";
import { act, button, card, createLink, crumbs, duration, facts, goTo, h, number, poll, table, update } from "../dom.js";
import { labelOf } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas, withFields, without } from "../form.js";
import { placeOfConnector } from "../manual.js";
import { lockOf, lockWithin } from "../locks.js";
import { longTable } from "../lists.js";
import { readVerdicts, reasonOf, statePill, withVerdicts } from "../verdicts.js";
import { deadLetters, showDeadLetters } from "./dead-letters.js";

export const idOf = (part) => `${part.type}:${part.name}`;
export const at = (kind, id) => `/${kind}/${encodeURIComponent(id)}`;
export const partLink = (kind, part) => h("a", { href: `#/connectors${at(kind, idOf(part))}` }, idOf(part));

const SINGULAR = { connectors: "connector", actions: "action", sources: "source" };
const NOT_SETTINGS = ["type", "name", "status", "status_reason", "error", "node_status", "actions", "sources", "rules", "metrics", "node_metrics", "created_at", "last_modified_at"];
// A connection string stands for the hub's name, the identity and its key.
const IOT_HUB_FIRST = ["name", "connection_string", "tier"];
const COMMON_TYPES = ["http", "mqtt", "kafka_producer", "pgsql", "mysql", "influxdb", "azure_event_hub_producer", "azure_iot_hub", "azure_data_lake"];
const EVERY_MS = 2000;
const DRAIN_POLL_MS = 1000;
const USERS_SHOWN = 10;    // of a connector

// The connectors, actions or sources, each with its `verdict`.
export const readParts = (kind) => withVerdicts(SINGULAR[kind], getOr([], `/${kind}`), idOf);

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

async function actionCounters(place, id) {
    const { metrics, node_metrics: nodes } = await get(`${at("actions", id)}/metrics`);
    const oldestMs = Math.max(0, ...nodes.map((node) => node.backlog_age_ms ?? 0));

    return [card("Records", facts([["Queued", number(metrics.queuing)], ["Oldest queued", metrics.queuing ? duration(oldestMs) : undefined], ["Sent", number(metrics.success)],
        ["Dead letters", number(metrics.failed_records)], ["Dropped", number(metrics.dropped)]]),
    h("details", {}, h("summary", {}, "All counters"), facts(Object.entries(metrics).map(([key, value]) => [labelOf(key.replaceAll(".", ": ")), number(value)])))),
    await deadLetters(place, id, metrics.failed_records)];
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
async function askToDeleteAction(place, path) {
    const action = await get(path);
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
    return mayChange() && h("button.danger", { type: "button", onclick: act(place, () => askToDeleteAction(place, path)) }, "Delete");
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
    const verdict = (await readVerdicts(SINGULAR[kind])).of(SINGULAR[kind], id);

    return [h("div.bar.middle", {}, statePill(verdict), h("span.grow", {}, reasonOf(verdict)),
        button(place, "Reconnect", () => api("POST", `${path}/start`)),
        !lockOf(`${key}.enable`) && button(place, it.enable ? "Disable" : "Enable", () => api("PUT", `${path}/enable/${!it.enable}`),
            { sure: it.enable && `Disable ${id}? ${kind === "actions" ? DISABLED_ACTION : "No data passes through it until it is enabled."}` }),
        !lockWithin(key) && deleteButton(place, kind, it)),
    it.node_status?.length > 1 && card("Nodes", table([["Node", (n) => n.node], ["Connection", (n) => n.status], ["Reason", (n) => n.status_reason]], it.node_status, "")),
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

async function show(place, [kind, id, part], query) {
    if (part === "dead-letters") return showDeadLetters(place, id, query);
    if (Object.hasOwn(SINGULAR, kind)) return id ? edit(place, kind, id) : create(place, kind);
    const [connectors, actions, sources, orphans] = await Promise.all([...Object.keys(SINGULAR).map(readParts), get("/orphaned_queues")]);
    const list = (which, ...content) => h("section.card", {},
        h("div.bar.middle", {}, h("h2.grow", {}, labelOf(which)), createLink(`connectors/${which}/`, `Create ${SINGULAR[which]}`)), content);
    const columns = (which, ...own) => [["Name", (p) => partLink(which, p)], ["Status", (p) => statePill(p.verdict)], ...own, ["Reason", (p) => reasonOf(p.verdict)]];
    const figure = (title, name) => [title, (a) => number(a.verdict.metrics[name]), "number"];

    place.append(h("div.bar.middle", {}, h("span.grow", {}, "A connector reaches a server. Rules send to it through actions and receive from it through sources.")),
    orphanedQueues(place, orphans.data, actions),
    list("connectors", table(columns("connectors", ["Used by", usersOf]), connectors, "There are no connectors.")),
    list("actions", longTable(columns("actions", figure("Queued", "queuing"), figure("Sent", "success"), figure("Dead letters", "failed_records"), figure("Dropped", "dropped")),
        actions, "There are no actions.", { path: "connectors", query, label: "Name or status", textOf: (a) => `${idOf(a)} ${a.verdict.state}` })),
    list("sources", table(columns("sources", ["Connector", (s) => s.connector]), sources, "There are no sources.")));
    return undefined;
}

export default { connectors: show };
