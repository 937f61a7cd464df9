// settings.js - listeners, the sections of the configuration as forms, and topic rewrite.
import { essentialsOf, hasEffect } from "../alternatives.js";
import { api, get, mayChange } from "../api.js";
import { act, button, card, createLink, crumbs, destroyButton, field, goTo, h, number, table } from "../dom.js";
import { labelOf } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas, withFields, without } from "../form.js";
import { placeOfSetting } from "../manual.js";
import { loadLocks, lockOf, lockWithin } from "../locks.js";
import { guard, markSaved } from "../unsaved.js";
import { stateWithReason, withVerdicts } from "../verdicts.js";

const LISTENER_TYPES = [["tcp", "TCP"], ["ssl", "TLS"], ["ws", "WebSocket"], ["wss", "WebSocket over TLS"]];
const LISTENER_FIRST = ["name", "bind", "max_connections", "enable_authn", "websocket.mqtt_path",
    ...["managed_certs", "certfile", "keyfile", "cacertfile", "verify", "fail_if_no_peer_cert"].map((name) => `ssl_options.${name}`)];
const SECTION_FIRST = { mqtt: ["max_packet_size", "max_clientid_len", "max_topic_levels", "max_inflight", "max_mqueue_len", "session_expiry_interval",
    "strict_mode", "peer_cert_as_username"] };
const LISTENER_STATUS = ["id", "type", "name", "number", "status", "node_status"];
const FILE_ONLY = ["node", "cluster"];
const SETTINGS_FOUND = 20;
const WITH_OWN_PAGE = ["listeners", "connectors", "actions", "sources", "authentication", "rewrite", "exhook", "devices", "device_templates"];
const AUTHN_HELP = "true: clients also need a password or a token. Choose false if a required client certificate is the login.";

const listenerPath = (id) => `/listeners/${encodeURIComponent(id)}`;

// A free-form section says in x-fields what it holds.
const fieldsOf = (schema) => schema["x-fields"] ?? schema;

async function listenerForm(place, id) {
    const types = (await schemas()).settings.properties.listeners.properties;
    const it = id && await get(listenerPath(id));
    const schemaOf = (type) => {
        const { properties, ...rest } = types[type].additionalProperties;

        return { ...rest, properties: { ...properties, enable_authn: { ...properties.enable_authn, description: AUTHN_HELP } } };
    };

    place.append(crumbs("listeners", "Listeners", id || "New listener"), it ? schemaForm({
        schema: schemaOf(it.type), value: without(it, LISTENER_STATUS), first: LISTENER_FIRST, configKey: `listeners.${it.type}.${it.name}`,
        reload: () => get(listenerPath(id)), save: (settings) => api("PUT", listenerPath(id), settings), done: () => goTo("listeners"),
    }) : formByChoice("Type", LISTENER_TYPES, (type) => schemaForm({
        schema: withFields(schemaOf(type), { name: NAME_FIELD }), first: LISTENER_FIRST, saveText: "Create", manual: placeOfSetting("listeners"),
        save: (settings) => api("POST", "/listeners", { ...settings, type }), done: () => goTo("listeners"),
    })));
}

async function listeners(place, [id]) {
    if (id !== undefined) return listenerForm(place, id);
    await loadLocks();
    const questions = (l) => ({ stop: `Stop ${l.id}? It accepts no new connection until it is started.`,
        restart: `Restart ${l.id}, and disconnect its ${number(l.status?.current_connections)} clients?` });
    const command = (l, word) => button(place, labelOf(word), () => api("POST", `${listenerPath(l.id)}/${word}`), { sure: questions(l)[word] });

    place.append(h("div.bar", {}, createLink("listeners/", "Create listener")), card("", table([
        ["Listener", (l) => h("a", { href: `#${listenerPath(l.id)}` }, l.id)], ["Address", (l) => String(l.bind)],
        ["Status", (l) => stateWithReason(l.verdict)],
        ["Connections", (l) => number(l.status?.current_connections), "number"], ["Limit", (l) => number(l.status?.max_connections), "number"],
        ["", (l) => [l.status?.running ? [command(l, "stop"), " ", command(l, "restart")] : command(l, "start"), " ",
            !lockWithin(`listeners.${l.type}.${l.name}`) && destroyButton(place, "Delete", `Delete ${l.id} and disconnect its clients?`, "DELETE", listenerPath(l.id))]],
    ], await withVerdicts("listener", get("/listeners"), (l) => l.id), "No listener is configured.")));
    return undefined;
}

function saveRoot(root, section) {
    return api("PUT", `/configs/${root}`, section);
}

// The form of one root of the configuration. `omit` names fields that another page edits.
export async function rootForm(root, omit = [], done = undefined) {
    const declared = (await schemas()).settings.properties[root];
    const schema = fieldsOf(declared);
    const path = `/configs/${root}`;
    const value = await get(path);

    if (FILE_ONLY.includes(root)) return h("div", {}, h("p", {}, "These settings can be changed only in the configuration file."), schemaForm({ schema, value, manual: placeOfSetting(root) }));
    if (schema.properties) {
        if (!Object.values(schema.properties).some(hasEffect)) return h("p", {}, "The settings of this section have no effect.");
        return schemaForm({ schema: { properties: without(schema.properties, omit) }, value, first: declared["x-fields"] ? essentialsOf(schema, value) : SECTION_FIRST[root],
            configKey: root, done, reload: () => get(path), save: (settings) => saveRoot(root, settings) });
    }
    return schemaForm({ schema: { properties: { [root]: schema } }, value: { [root]: value }, configKey: lockOf(root) ? root : "", manual: placeOfSetting(root),
        reload: async () => ({ [root]: await get(path) }), save: (settings) => saveRoot(root, settings[root]) });
}

async function configurationText(place) {
    const text = h("textarea", { rows: 10, spellcheck: "false", "aria-label": "Settings to change", placeholder: "mqtt.max_inflight = 64" });
    const said = h("p.done", { role: "status" });
    const current = h("pre");
    const refresh = async () => { current.textContent = await api("GET", "/configs", undefined, "text/plain"); };

    place.append(mayChange() ? card("Change", h("p", {}, "Write settings as in the configuration file. If one is invalid, none is applied."), guard(text),
        h("p", {}, h("button.main", { onclick: act(place, async () => {
            said.textContent = "";
            await api("PUT", "/configs?mode=merge", text.value, "text/plain");
            markSaved(text);
            said.textContent = "Saved.";
            await refresh();
        }) }, "Apply")), said) : "", card("Current configuration", current));
    await refresh();
}

// [root, the keys that lead to it, its description, those keys and their labels] of every setting below `schema`.
function settingsIn(schema, root, labels) {
    const inner = fieldsOf(schema).properties ?? schema.items?.properties ?? schema.additionalProperties?.properties;

    if (!inner) return [[root, labels, schema.description ?? "", [...labels, ...labels.map(labelOf)].join(" ")]];
    return Object.entries(inner).flatMap(([name, child]) => settingsIn(child, root, [...labels, name]));
}

function settingsSearch(properties, roots) {
    const all = roots.flatMap((root) => settingsIn(properties[root], root, [root]));
    const found = h("div", { "aria-live": "polite" });
    const input = h("input", { type: "search", oninput() {
        const words = input.value.toLowerCase().split(/[\s._]+/).filter(Boolean);
        const fits = (text) => words.every((word) => text.toLowerCase().includes(word));
        const rows = [...all.filter(([, , , names]) => fits(names)), ...all.filter(([, , text, names]) => !fits(names) && fits(`${names} ${text}`))];

        found.replaceChildren(words.length === 0 ? "" : card("", table([["Setting", ([root, labels]) => h("a", { href: `#/settings/${root}?find=${labels.slice(1).join(".")}` }, labels.map(labelOf).join(" › "))],
            ["Meaning", ([, , text]) => text]], rows.slice(0, SETTINGS_FOUND), "No setting has these words.")));
    } });

    return { box: field("Search all settings", input), found };
}

// Unfolds and focuses the field of a dotted key, or the list that would hold it.
function revealSetting(place, key) {
    const box = key.split(".").reduce((outer, name) => outer.querySelector(`[data-name="${CSS.escape(name)}"]`) ?? outer, place);

    for (let fold = box.closest("details"); fold; fold = fold.parentElement.closest("details")) fold.open = true;
    box.scrollIntoView({ block: "center" });
    box.querySelector("input, select, textarea, button")?.focus();
}

async function settings(place, [root = "mqtt"], { find }) {
    const { properties } = (await schemas()).settings;
    const roots = Object.keys(properties).filter((name) => (properties[name]["x-fields"] || ["section", "list", "map"].includes(properties[name]["x-kind"])) && !WITH_OWN_PAGE.includes(name))
        .sort((a, b) => labelOf(a).localeCompare(labelOf(b)));
    const select = h("select", { onchange: () => goTo(`settings/${select.value}`) }, roots.map((name) => h("option", { value: name, selected: name === root }, labelOf(name))),
        h("option", { value: "text", selected: root === "text" }, "All settings as HOCON"));

    const search = settingsSearch(properties, roots);

    place.append(h("div.bar", {}, field("Section", select), search.box), search.found, h("p", {}, properties[root]?.description?.replace(/, as \{.*\}/, "")));
    if (roots.includes(root)) place.append(await rootForm(root));
    else await configurationText(place);
    if (find) revealSetting(place, find);
}

async function rewrite(place) {
    place.append(await rootForm("rewrite"));
}

export default { listeners, settings, rewrite };
