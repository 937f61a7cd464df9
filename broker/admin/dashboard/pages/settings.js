// settings.js - listeners, the sections of the configuration as forms, and topic rewrite.
import { api, get, mayChange } from "../api.js";
import { act, button, card, createLink, crumbs, field, goTo, h, number, pill, table } from "../dom.js";
import { labelOf } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas, withFields, without } from "../form.js";
import { loadLocks, lockOf, lockWithin } from "../locks.js";

const LISTENER_TYPES = [["tcp", "TCP"], ["ssl", "TLS"], ["ws", "WebSocket"], ["wss", "WebSocket over TLS"]];
const LISTENER_FIRST = ["name", "bind", "max_connections", "enable_authn", "websocket.mqtt_path",
    ...["certfile", "keyfile", "cacertfile", "verify", "fail_if_no_peer_cert"].map((name) => `ssl_options.${name}`)];
const LISTENER_STATUS = ["id", "type", "name", "number", "status", "node_status"];
const FILE_ONLY = ["node", "cluster"];
const WITH_OWN_PAGE = ["listeners", "connectors", "actions", "sources", "authentication", "rewrite"];

const listenerPath = (id) => `/listeners/${encodeURIComponent(id)}`;

// Names the nodes on which a listener is down while it runs on others.
function downOn(l) {
    const down = (l.node_status ?? []).filter((n) => !n.status?.running).map((n) => n.node);

    return down.length && down.length < l.node_status.length ? `down on ${down.join(", ")}` : "";
}

async function listenerForm(place, id) {
    const types = (await schemas()).settings.properties.listeners.properties;
    const it = id && await get(listenerPath(id));

    place.append(crumbs("listeners", "Listeners", id || "New listener"), it ? schemaForm({
        schema: types[it.type].additionalProperties, value: without(it, LISTENER_STATUS), first: LISTENER_FIRST, configKey: `listeners.${it.type}.${it.name}`,
        save: (settings) => api("PUT", listenerPath(id), settings), done: () => goTo("listeners"),
    }) : formByChoice("Type", LISTENER_TYPES, (type) => schemaForm({
        schema: withFields(types[type].additionalProperties, { name: NAME_FIELD }), first: LISTENER_FIRST, saveText: "Create",
        save: (settings) => api("POST", "/listeners", { ...settings, type }), done: () => goTo("listeners"),
    })));
}

async function listeners(place, [id]) {
    if (id !== undefined) return listenerForm(place, id);
    await loadLocks();
    const command = (l, word) => button(place, labelOf(word), () => api("POST", `${listenerPath(l.id)}/${word}`));

    place.append(h("div.bar", {}, createLink("listeners/", "Create listener")), card("", table([
        ["Listener", (l) => h("a", { href: `#${listenerPath(l.id)}` }, l.id)], ["Address", (l) => String(l.bind)],
        ["Status", (l) => [l.status?.running ? pill("running", "good") : pill("stopped", l.enable ? "bad" : "soft"), " ", downOn(l)]],
        ["Connections", (l) => number(l.status?.current_connections), "number"], ["Limit", (l) => number(l.status?.max_connections), "number"],
        ["", (l) => [l.status?.running ? [command(l, "stop"), " ", command(l, "restart")] : command(l, "start"), " ",
            !lockWithin(`listeners.${l.type}.${l.name}`) && button(place, "Delete", () => api("DELETE", listenerPath(l.id)), { kind: "danger", sure: `Delete ${l.id} and disconnect its clients?` })]],
    ], await get("/listeners"), "No listener is configured.")));
    return undefined;
}

// The form of one root of the configuration. `omit` names fields that another page edits.
export async function rootForm(root, omit = []) {
    const schema = (await schemas()).settings.properties[root];
    const path = `/configs/${root}`;
    const value = await get(path);

    if (FILE_ONLY.includes(root)) return h("div", {}, h("p", {}, "These settings can be changed only in the configuration file."), schemaForm({ schema, value }));
    if (schema.properties)
        return schemaForm({ schema: { properties: without(schema.properties, omit) }, value, configKey: root, save: (settings) => api("PUT", path, settings) });
    return schemaForm({ schema: { properties: { [root]: schema } }, value: { [root]: value }, configKey: lockOf(root) ? root : "", save: (settings) => api("PUT", path, settings[root]) });
}

async function configurationText(place) {
    const text = h("textarea", { rows: 10, spellcheck: "false", "aria-label": "Settings to change", placeholder: "mqtt.max_inflight = 64" });
    const said = h("p.done", { role: "status" });
    const current = h("pre");
    const refresh = async () => { current.textContent = await api("GET", "/configs", undefined, "text/plain"); };

    place.append(mayChange() ? card("Change", h("p", {}, "Write settings as in the configuration file. If one is invalid, none is applied."), text,
        h("p", {}, h("button.main", { onclick: act(place, async () => {
            said.textContent = "";
            await api("PUT", "/configs?mode=merge", text.value, "text/plain");
            said.textContent = "Saved.";
            await refresh();
        }) }, "Apply")), said) : "", card("Current configuration", current));
    await refresh();
}

async function settings(place, [root = "mqtt"]) {
    const { properties } = (await schemas()).settings;
    const roots = Object.keys(properties).filter((name) => ["section", "list", "map"].includes(properties[name]["x-kind"]) && !WITH_OWN_PAGE.includes(name)).sort();
    const select = h("select", { onchange: () => goTo(`settings/${select.value}`) }, roots.map((name) => h("option", { value: name, selected: name === root }, labelOf(name))),
        h("option", { value: "text", selected: root === "text" }, "All settings as HOCON"));

    place.append(h("div.bar.middle", {}, field("Section", select), h("span.grow", {}, properties[root]?.description)));
    if (roots.includes(root)) place.append(await rootForm(root));
    else await configurationText(place);
}

async function rewrite(place) {
    place.append(await rootForm("rewrite"));
}

export default [
    { path: "listeners", title: "Listeners", needs: "GET /listeners", show: listeners },
    { path: "settings", title: "Settings", needs: "PUT /configs", show: settings },
    { path: "rewrite", title: "Topic rewrite", needs: "GET /mqtt/topic_rewrite", show: rewrite },
];
