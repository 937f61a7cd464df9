// authorization.js - sources of access rules, roles, and the explanation of a decision.
import { RULE_LIST, limitsOf, openingWarnings, ruleText, rulesOfRoles, shadowMark, shadowOf, shadowWarnings, withDefaults } from "../access-rules.js";
import { api, get, has, mayChange } from "../api.js";
import { act, button, card, choice, createLink, crumbs, destroyButton, enableButton, field, goTo, h, pill, submit, table, values } from "../dom.js";
import { isObject, uploadedPem } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas } from "../form.js";
import { longTable } from "../lists.js";
import { placeOfSetting } from "../manual.js";
import { loadLocks, lockNotice, lockOf, lockWithin } from "../locks.js";
import { BACKENDS, count, presetOf, schemaOfBackend, state, withStatus } from "./auth.js";
import { rootForm } from "./settings.js";

const BUILT_IN = "/authorization/sources/built_in_database/rules";
const SOURCES = { built_in_database: ["Built-in database", ["max_rules"]], file: ["ACL file", ["rules"]], ...BACKENDS };
const CONDITIONS = ["cert_common_name", "cert_ou", "cert_issuer", "cert_subject", "cert_san", "username", "clientid", "group", "ipaddr", "listener", "zone"];
const ROLE_MATCH = { title: "Conditions", "x-kind": "raw", "x-keys": CONDITIONS, description: `All must hold. In a value, * matches anything. Keys: ${CONDITIONS.join(", ")}.` };
const OWNERS = { client: "clients", user: "users", everybody: "all" };    // in the order in which they decide
const NAME_KEYS = { client: "clientid", user: "username" };
const OWNERS_MAX = 10000;    // in one answer
const FILE_STORED = "The broker stores these rules, and ignores its ACL file from then on.";

async function explain() {
    const said = h("div", { role: "status" });
    const certificate = h("input", { type: "file" });
    const form = h("form.bar", {},
        field("Client ID", h("input", { name: "clientid", autocomplete: "off" })),
        field("Operation", choice("action", ["publish", "subscribe"])),
        field("Topic", h("input", { name: "topic", required: true, placeholder: "plant/press/state" })),
        field("QoS", choice("qos", ["0", "1", "2"])),
        h("label.check", {}, h("input", { name: "retain", type: "checkbox" }), "Retained"),
        field("User name", h("input", { name: "username" })),
        field("IP address", h("input", { name: "ip_address" })),
        field("Listener", choice("listener", ["", ...(has("GET /listeners") ? await get("/listeners") : []).map((l) => l.id)])),
        field("Client certificate", certificate),
        h("button.main", {}, "Explain"));
    const element = card("Explain a decision", h("p", {}, "Give the ID of a connected client, or describe a client and upload its certificate."), form, said);

    form.addEventListener("submit", act(element, async () => {
        said.replaceChildren();
        const { result, reason } = await api("POST", "/authorization/explain",
            { ...values(form), qos: Number(values(form).qos), retain: "retain" in values(form), certificate: certificate.files[0] && await uploadedPem(certificate.files[0]) });

        said.replaceChildren(pill(result === "allow" ? "allowed" : "denied", result === "allow" ? "good" : "bad"), h("pre", {}, reason));
    }));
    return element;
}

const rulesPath = (who, name) => `${BUILT_IN}/${OWNERS[who]}${who === "everybody" ? "" : `/${encodeURIComponent(name)}`}`;
const readRules = (who, name) => get(rulesPath(who, name)).then(({ rules }) => rules, (error) => { if (error.status !== 404) throw error; });

function writeRules(who, name, rules) {
    return rules.length === 0 ? api("DELETE", rulesPath(who, name)) : api(who === "everybody" ? "POST" : "PUT", rulesPath(who, name), { rules });
}

const readRoleRules = async (who, name) => rulesOfRoles((await get("/authorization/settings")).roles ?? {}, NAME_KEYS[who], name);

async function openingsOf(who, name, before, after) {
    return openingWarnings(before, after, who === "everybody" ? [] : await readRules("everybody"), await readRoleRules(who, name));
}

async function addRule({ who, name, ...rule }) {
    if (who === "everybody" && name) throw new Error("A rule for everybody has no name. Empty the name, or choose user or client.");
    if (who !== "everybody" && !name) throw new Error(`Fill in the name of the ${who}.`);
    const before = await readRules(who, name);
    const rules = [...before ?? [], rule];
    const ofRoles = await readRoleRules(who, name);

    if (shadowOf(rules, rules.length - 1, ofRoles) && !confirm(`${shadowWarnings(rules, ofRoles).at(-1)} Add it here all the same?`)) return false;
    return before ? writeRules(who, name, rules) : api("POST", `${BUILT_IN}/${OWNERS[who]}`, [{ [NAME_KEYS[who]]: name, rules }]);
}

// The list is read again, so that rules which were added meanwhile stay.
async function deleteRule({ who, name, rule }) {
    const rules = await readRules(who, name) ?? [];
    const index = rules.findLastIndex((other) => JSON.stringify(other) === JSON.stringify(rule));

    if (index < 0) throw new Error("Somebody else has changed or deleted this rule. Reload the page.");
    const rest = rules.filter((_, i) => i !== index);

    if (confirm([`Delete the rule "${ruleText(rule)}" of ${name || who}?`, ...await openingsOf(who, name, rules, rest)].join(" "))) await writeRules(who, name, rest);
}

async function editRules(place, who, name) {
    const reload = async () => ({ rules: await readRules(who, name) ?? [] });
    const value = await reload();

    place.append(crumbs("access", "Authorization", `Rules of ${who} ${name}`), schemaForm({
        schema: { properties: { rules: RULE_LIST } }, value, reload, manual: placeOfSetting("authorization"), done: () => goTo("access"),
        warn: async ({ rules }, latest) => [...shadowWarnings(withDefaults(rules), await readRoleRules(who, name)), ...await openingsOf(who, name, latest.rules, withDefaults(rules))],
        save: ({ rules }) => writeRules(who, name, withDefaults(rules)),
    }));
}

// Beyond OWNERS_MAX, only the server can search, and only in names.
async function readOwners(who, search) {
    const read = (more) => get(`${BUILT_IN}/${OWNERS[who]}`, { limit: OWNERS_MAX, ...more });
    const first = await read();

    return first.meta.hasnext && search ? { ...await read({ [`like_${NAME_KEYS[who]}`]: search }), meta: first.meta } : first;
}

async function databaseRules(place, allRoles, query) {
    const [all, users, clients] = await Promise.all([get(`${BUILT_IN}/all`), readOwners("user", query.search), readOwners("client", query.search)]);
    const lists = [...clients.data.map((c) => ["client", c.clientid, c.rules]), ...users.data.map((u) => ["user", u.username, u.rules]), ["everybody", "", all.rules]];
    const rows = lists.flatMap(([who, name, rules]) => rules.map((rule, i) => ({ who, name, rule, shadow: () => shadowOf(rules, i, rulesOfRoles(allRoles, NAME_KEYS[who], name)) })));
    const form = h("form.bar", {}, field("Applies to", choice("who", ["user", "client", "everybody"])), field("Name", h("input", { name: "name" })),
        field("Permission", choice("permission", ["allow", "deny"])), field("Action", choice("action", ["all", "publish", "subscribe"])),
        field("Topic filter", h("input", { name: "topic", required: true, placeholder: "plant/${clientid}/#" })), h("button.main", {}, "Add"));

    submit(place, form, addRule);
    return card("Rules of the built-in database", h("p", {}, "Roles decide first. Then, from the top, the first rule that matches decides."), form, longTable([
        ["Applies to", (r) => `${r.who} ${r.name}`], ["Permission", (r) => pill(r.rule.permission, r.rule.permission === "allow" ? "good" : "bad")], ["Action", (r) => r.rule.action],
        ["Topic filter", (r) => [h("code", {}, r.rule.topic), shadowMark(r.shadow())]], ["Only for", (r) => limitsOf(r.rule) || undefined],
        ["", (r) => mayChange() ? [h("a", { href: `#/access/rules/${r.who}/${encodeURIComponent(r.name)}` }, "Edit"), " ",
            button(place, "Delete", () => deleteRule(r), { kind: "danger" })] : ""],
    ], rows, "There are no rules.", { path: "access", query, label: "Search the rules", textOf: (r) => `${r.who} ${r.name} ${ruleText(r.rule)}` }),
    (users.meta.hasnext || clients.meta.hasnext) && h("p", {}, "Only 10,000 users and client IDs are listed. Search for a name to find the others."));
}

async function editSource(place, type) {
    const schema = (await schemas()).settings.properties.authorization.properties.sources.items;
    const existing = type && await get(`/authorization/sources/${encodeURIComponent(type)}`);
    const formOf = (kind) => schemaForm({
        schema: schemaOfBackend(schema, [kind], SOURCES[kind]?.[1] ?? []), first: SOURCES[kind]?.[1], value: existing || { type: kind, ...presetOf(kind) }, saveText: type ? "Save" : "Create",
        save: (settings) => type ? api("PUT", `/authorization/sources/${encodeURIComponent(type)}?replace=true`, settings) : api("POST", "/authorization/sources", settings),
        reload: type && (() => get(`/authorization/sources/${encodeURIComponent(type)}`)), warn: ({ rules }) => type === "file" && rules !== existing.rules ? [FILE_STORED] : [],
        configKey: "authorization.sources", done: () => goTo("access"),
    });

    place.append(crumbs("access", "Authorization", type || "New source"), type ? formOf(type) : formByChoice("Type", Object.entries(SOURCES).map(([kind, [title]]) => [kind, title]), formOf));
}

function loopbackRule(place, listeners) {
    return listeners && h("p", {}, "If no rule matches a client of ", h("code", {}, listeners.join(", ")), ": ", pill("allow", "warn"),
        " Anonymous clients on loopback have this rule until deny is saved with this button. It includes clients behind a local proxy. ",
        destroyButton(place, "Deny there too", "Local clients then need a role or rule. Go on?", "PUT", "/authorization/settings", { kind: "", body: { no_match: "deny" } }));
}

async function authorization(place, [part, type, name = ""], query) {
    if (part === "rules" && Object.hasOwn(OWNERS, type)) return editRules(place, type, name);
    if (part === "sources") return editSource(place, type);
    if (part === "settings") return place.append(crumbs("access", "Authorization", "Settings"), await rootForm("authorization", ["roles", "sources"]));
    const [{ sources }, settings] = await Promise.all([get("/authorization/sources"), get("/authorization/settings"), loadLocks()]);
    const lock = lockOf("authorization.sources");
    const path = (s) => `/authorization/sources/${s.type}`;
    const rows = await withStatus(sources, path);

    place.append(h("section.card", {}, h("div.bar.middle", {}, h("h2.grow", {}, "Sources"), !lock && createLink("access/sources/", "Create source")), lockNotice(lock), table([
        ["Source", (s) => h("a", { href: `#/access/sources/${s.type}` }, s.type)], ["Status", state],
        ["Allowed", count("allow"), "number"], ["Denied", count("deny"), "number"], ["No match", count("nomatch"), "number"],
        ["", (s) => lock ? "" : [rows.indexOf(s) > 0 && destroyButton(place, "Move to top", `Let ${s.type} decide before the other sources?`, "POST", `${path(s)}/move`, { kind: "", body: { position: "front" } }), " ",
            enableButton(place, path(s), s.enable, s.enable ? `Disable ${s.type}? Its rules no longer allow or deny anything.` : `Apply the rules of ${s.type} to all clients?`), " ",
            destroyButton(place, "Delete", `Delete the source ${s.type}?`, "DELETE", path(s))]],
    ], rows, "There are no sources."), loopbackRule(place, settings.loopback_exception),
    h("p", {}, h("a", { href: "#/roles" }, "Roles"), ` are evaluated first. If no rule matches${settings.loopback_exception ? " on other listeners" : ""}: `,
        pill(settings.no_match, settings.no_match === "allow" ? "warn" : "soft"), " ", has("GET /configs/{root}") && h("a", { href: "#/access/settings" }, "Authorization settings"))),
    sources.some((s) => s.type === "built_in_database") ? await databaseRules(place, settings.roles ?? {}, query) : "", mayChange() ? await explain() : "");
    return undefined;
}

const rolePath = (name) => `/authorization/roles/${encodeURIComponent(name)}`;

function roleForm(name, role) {
    return schemaForm({
        schema: { properties: { ...name ? {} : { name: NAME_FIELD }, match: ROLE_MATCH, rules: typeof role.rules === "string" ? { description: "Rules in acl.conf syntax." } : RULE_LIST } },
        configKey: name ? `authorization.roles.${name}` : undefined, value: role, saveText: name ? "Save" : "Create", manual: placeOfSetting("authorization"), done: () => goTo("roles"),
        reload: name && (() => get(rolePath(name))),
        warn: ({ rules }, latest) => [...shadowWarnings(withDefaults(rules)), ...name ? openingWarnings(withDefaults(latest.rules), withDefaults(rules)) : []],
        save: ({ name: newName, ...settings }) => api(name ? "PUT" : "POST", rolePath(name || newName), { ...settings, rules: withDefaults(settings.rules) }),
    });
}

async function roles(place, [name], query) {
    const [list] = await Promise.all([get("/authorization/roles"), loadLocks()]);
    const all = new Map(list.map(({ name: key, ...role }) => [key, role]));
    const keys = [...all.keys()];
    const move = (key, text, position, where) => destroyButton(place, text, `Let ${key} decide ${where}?`, "POST", `${rolePath(key)}/move`, { kind: "", body: { position } });
    const moves = (key, [above, below] = [keys[keys.indexOf(key) - 1], keys[keys.indexOf(key) + 1]]) => [
        above !== undefined && [move(key, "First", "front", "before all other roles"), " ", move(key, "Up", `before:${above}`, `before ${above}`), " "],
        below !== undefined && move(key, "Down", `after:${below}`, `after ${below}`)];
    const lines = (texts) => texts.map((text) => h("div", {}, h("code", {}, text)));

    if (name && !all.has(name)) throw new Error(`There is no role ${name}.`);
    if (name !== undefined) return place.append(crumbs("roles", "Roles", name || "New role"), roleForm(name, name ? all.get(name) : { match: { "": "" }, rules: [{}] }));
    place.append(h("div.bar.middle", {}, h("span.grow", {}, "A role holds the access rules for all devices of one kind. From the top, the first rule that matches decides."), createLink("roles/", "Create role")), card("", longTable([
        ["Role", ([key]) => h("a", { href: `#/roles/${encodeURIComponent(key)}` }, key)],
        ["Conditions", ([, { match }]) => lines(isObject(match) ? Object.entries(match).map(([key, value]) => `${key} = ${typeof value === "object" ? JSON.stringify(value) : value}`) : [JSON.stringify(match)])],
        ["Rules", ([, { rules }]) => Array.isArray(rules) ? rules.map((rule, i) => [lines([`${ruleText(rule)} ${limitsOf(rule)}`.trim()]), shadowMark(shadowOf(rules, i))]) : lines([rules])],
        ["Order", ([key]) => [`${keys.indexOf(key) + 1} `, moves(key)]],
        ["", ([key]) => lockWithin(`authorization.roles.${key}`) ? pill("in the file") : destroyButton(place, "Delete", `Delete the role ${key}?`, "DELETE", rolePath(key))],
    ], [...all], "There are no roles.", { path: "roles", query, label: "Name, condition or topic", textOf: (role) => JSON.stringify(role) })));
    return undefined;
}

export default { access: authorization, roles };
