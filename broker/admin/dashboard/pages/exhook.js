// exhook.js - ExHook servers: their order, their status on each node, their settings and their hooks.
import { api, get } from "../api.js";
import { card, createLink, crumbs, destroyButton, enableButton, goTo, h, number, pill, table } from "../dom.js";
import { NAME_FIELD, schemaForm, schemas, withFields, without } from "../form.js";
import { loadLocks, lockNotice, lockOf } from "../locks.js";

const KEY = "exhook.servers";
const STATE_FIELDS = ["metrics", "node_metrics", "node_status", "hooks"];
const COUNTERS = [["Succeeded", "succeed"], ["Failed", "failed"], ["Per second", "rate"]]
    .map(([title, key]) => [title, (row) => number(row.metrics[key]), "number"]);

const pathOf = (name) => `/exhooks/${encodeURIComponent(name)}`;

function status({ node_status: nodes }) {
    const kindOf = (n) => n.status === "disabled" ? "soft" : n.status === "connected" && !n.error ? "good" : "bad";

    return nodes.map((n) => h("div", {}, pill(n.status, kindOf(n)), " ", [nodes.length > 1 && n.node, n.protocol, n.error].filter(Boolean).join(", ")));
}

async function edit(place, name) {
    const schema = (await schemas()).settings.properties.exhook.properties.servers.items;
    const server = name && await get(pathOf(name));

    place.append(crumbs("exhook", "ExHook", name || "New server"), name ? card("Status", status(server)) : "", schemaForm({
        schema: name ? { ...schema, properties: without(schema.properties, ["name"]) } : withFields(schema, { name: NAME_FIELD }),
        value: name ? without(server, [...STATE_FIELDS, "name"]) : {}, first: ["name", "url", "failed_action", "request_timeout"],
        configKey: KEY, reload: name && (() => get(pathOf(name))), saveText: name ? "Save" : "Create", done: () => goTo("exhook"),
        save: (settings) => name ? api("PUT", pathOf(name), settings) : api("POST", "/exhooks", settings),
    }), name ? card("Hooks", table([["Hook", (hook) => hook.name], ["Topics", (hook) => hook.params.topics?.join(", ") || (hook.name.startsWith("message.") ? "all" : undefined)], ...COUNTERS],
        await get(`${pathOf(name)}/hooks`), "The server has not asked for any hook.")) : "");
}

async function show(place, [name]) {
    if (name !== undefined) return edit(place, name);
    const [servers] = await Promise.all([get("/exhooks"), loadLocks()]);
    const lock = lockOf(KEY);
    const commands = (s) => [
        servers.indexOf(s) > 0 && destroyButton(place, "Move to top", `Call ${s.name} before the other servers?`, "POST", `${pathOf(s.name)}/move`, { kind: "", body: { position: "front" } }), " ",
        enableButton(place, pathOf(s.name), s.enable, s.enable ? `Disable ${s.name}? It then refuses nothing.` : `Let ${s.name} decide about clients and messages?`), " ",
        destroyButton(place, "Delete", `Delete the server ${s.name}?`, "DELETE", pathOf(s.name))];

    place.append(h("div.bar.middle", {}, h("span.grow", {}, "gRPC servers that are told of events, and decide about logins, access and messages."),
        !lock && createLink("exhook/", "Create server")), card("", lockNotice(lock), table([
        ["Server", (s) => h("a", { href: `#/exhook/${encodeURIComponent(s.name)}` }, s.name)], ["URL", (s) => s.url], ["Status", status],
        ["On failure", (s) => s.failed_action], ["Hooks", (s) => number(s.hooks.length), "number"], ...COUNTERS, ["", (s) => lock ? "" : commands(s)],
    ], servers, "There are no servers.")));
    return undefined;
}

export default { exhook: show };
