// auth.js - the authentication chain, and the users of the built-in database.
import { api, get } from "../api.js";
import { button, card, createLink, crumbs, destroyButton, enableButton, field, goTo, h, number, pill, submit, table, values } from "../dom.js";
import { formByChoice, schemaForm, schemas, without } from "../form.js";
import { titleOf } from "../labels.js";
import { loadLocks, lockNotice, lockOf } from "../locks.js";
import { pages } from "./clients.js";

const HASH = ["password_hash_algorithm.name", "password_hash_algorithm.salt_position"];
const SQL = ["server", "database", "username", "password", "query"];

// Of each external backend: its title, and the settings that it needs.
export const BACKENDS = {
    http: ["HTTP", ["url", "method", "headers", "body"]],
    postgresql: ["PostgreSQL", SQL],
    mysql: ["MySQL", SQL],
    redis: ["Redis", ["redis_type", "server", "servers", "database", "username", "password", "cmd"]],
    mongodb: ["MongoDB", ["mongo_type", "server", "servers", "replica_set_name", "database", "username", "password", "collection", "filter"]],
    ldap: ["LDAP", ["server", "base_dn", "filter", "username", "password", "method"]],
};

const AUTHENTICATORS = {
    "password_based:built_in_database": ["Password: built-in database", ["user_id_type", "password_hash_algorithm.name"]],
    ...Object.fromEntries(Object.entries(BACKENDS).map(([backend, [title, first]]) => [`password_based:${backend}`,
        [`Password: ${title}`, ["http", "ldap"].includes(backend) ? first : [...first, ...HASH]]])),
    jwt: ["JWT", ["from", "algorithm", "secret", "public_key", "use_jwks", "endpoint"]],
    "scram:built_in_database": ["SCRAM: built-in database", ["algorithm", "iteration_count"]],
    cinfo: ["Client information", ["checks"]],
};

const ALGORITHMS = { jwt: ["hmac-based", "public-key"], scram: ["sha256", "sha512"] };
const JWT_WHEN = { secret: "hmac-based", secret_base64_encoded: "hmac-based", public_key: "public-key" };
const JWKS_FIELDS = ["endpoint", "headers", "ssl", "refresh_interval", "max_fail_count"];
const MONGODB_WHEN = { server: ["single"], servers: ["rs", "sharded"], replica_set_name: ["rs"] };
const MONGODB_FILTER = "Fields and the values that a document must have. For numbers, booleans and null, use the tab JSON or HOCON.";

// What a new authenticator or source starts with. An empty MongoDB filter would find the documents of all users.
export const presetOf = (backend) => ({ mongodb: { filter: { username: "${username}" } }, ldap: { filter: "(uid=${username})" } })[backend] ?? {};

// The part of a shared field that applies to this mechanism or backend.
function narrowed(key, field, names) {
    const mechanism = names.find((name) => Object.hasOwn(ALGORITHMS, name));
    const description = field.description?.replace(/; (\w+): ([^;.]*)/g, (_, owner, clause) => names.includes(owner) ? `; ${clause}` : "")
        .replace(/^[a-z_, ]+: (?!.*: )(.)/, (_, initial) => initial.toUpperCase());

    if (key === "database") return { ...field, description: names.includes("redis") ? "Number of the database." : "Name of the database." };
    if (key === "algorithm" && mechanism) return { ...field, enum: ["", ...ALGORITHMS[mechanism]], description: "" };
    if (key === "method" && names.includes("http")) return { enum: ["", ...field["x-words"]], description: "The HTTP method." };
    if (key === "method") return { ...without(field, ["x-words"]), description: "How the password is checked." };
    if (key === "filter") return names.includes("ldap") ? { description: "Search filter, such as (uid=${username})." } : { ...field, description: MONGODB_FILTER };
    if (names.includes("mongodb") && MONGODB_WHEN[key]) return { ...field, description, "x-when": { mongo_type: { enum: MONGODB_WHEN[key] } } };
    if (mechanism === "jwt" && JWT_WHEN[key]) return { ...field, description, "x-when": { algorithm: { enum: [JWT_WHEN[key]] } } };
    if (mechanism === "jwt" && JWKS_FIELDS.includes(key)) return { ...field, description, "x-when": { use_jwks: { enum: [true] } } };
    return { ...field, title: titleOf(key, field), description };
}

// One schema serves all backends. A description that begins with "jwt: " or "postgresql, mysql: " says which ones use the field.
export function schemaOfBackend(schema, names, first) {
    const isExternal = names.some((name) => Object.hasOwn(BACKENDS, name));
    const applies = ([key, { description }]) => {
        const owners = /^[a-z_, ]+: /.test(description) && [...description.matchAll(/(?:^|[;.] )([a-z_, ]+): /g)].flatMap((match) => match[1].split(", "));

        if (first.includes(key) || ["enable", "precondition"].includes(key) || (key === "ssl" && names.includes("jwt"))) return true;
        return owners ? owners.some((owner) => names.includes(owner)) : isExternal && !["type", "mechanism", "backend"].includes(key);
    };
    const required = (schema.allOf ?? []).filter((rule) => Object.values(rule.if.properties).some(({ enum: words }) => words.some((word) => names.includes(word))));

    return { allOf: required, properties: Object.fromEntries(Object.entries(schema.properties).filter(applies).map(([key, field]) => [key, narrowed(key, field, names)])) };
}

export async function withStatus(rows, path) {
    return Promise.all(rows.map(async (row) => ({ ...row, ...await get(`${path(row)}/status`) })));
}

export const state = (row) => !row.enable ? pill("disabled") : pill(row.status, row.status === "connected" ? "good" : "bad");
export const count = (name) => (row) => number(row.metrics[name]);

const pathOf = (id) => `/authentication/${encodeURIComponent(id)}`;

async function users(place, id, query) {
    const path = `${pathOf(id)}/users`;
    const userPath = (name) => `${path}/${encodeURIComponent(name)}`;
    const password = (label) => field(label, h("input", { name: "password", type: "password", required: true, autocomplete: "new-password" }));
    const form = h("form.bar", {}, field("User", h("input", { name: "user_id", required: true, autocomplete: "off" })), password("Password"),
        h("label.check", {}, h("input", { name: "is_superuser", type: "checkbox" }), "Superuser"), h("button.main", {}, "Add"));
    const find = h("form.bar", {}, field("User contains", h("input", { name: "like_user_id", type: "search", value: query.like_user_id })), h("button", {}, "Search"));
    const changer = (user) => {
        const change = h("form.bar", {}, password("New password"), h("button", {}, "Set password"));
        const fold = h("details", {}, h("summary", {}, "Change password"), change);

        submit(place, change, async (row) => api("PUT", userPath(user.user_id), { ...row, is_superuser: (await get(userPath(user.user_id))).is_superuser }));
        return change.hidden ? "" : fold;
    };

    submit(place, form, (user) => api("POST", path, { ...user, is_superuser: "is_superuser" in user }));
    find.addEventListener("submit", (event) => {
        event.preventDefault();
        location.hash = `#${path}?${new URLSearchParams(values(find))}`;
    });
    const { data, meta } = await get(path, { limit: 50, ...query });

    place.append(crumbs("authentication", "Authentication", `Users of ${id}`), form, card("", find, table([
        ["User", (u) => u.user_id], ["Superuser", (u) => u.is_superuser ? pill("yes", "warn") : "no"], ["", changer, "inline"],
        ["", (u) => button(place, "Delete", () => api("DELETE", userPath(u.user_id)), { kind: "danger", sure: `Delete the user ${u.user_id}?` })],
    ], data, "No users found."), pages(path.slice(1), query, meta)));
}

async function edit(place, id) {
    const schema = (await schemas()).settings.properties.authentication.items;
    const existing = id && without(await get(pathOf(id)), ["id"]);
    const formOf = (kind) => {
        const [mechanism, backend] = kind.split(":");
        const first = AUTHENTICATORS[kind]?.[1] ?? [];

        return schemaForm({
            schema: schemaOfBackend(schema, [mechanism, backend], first), first, value: existing || { mechanism, backend, ...presetOf(backend) }, saveText: id ? "Save" : "Create",
            configKey: "authentication", reload: id && (() => get(pathOf(id))),
            save: (settings) => id ? api("PUT", `${pathOf(id)}?replace=true`, settings) : api("POST", "/authentication", settings), done: () => goTo("authentication"),
        });
    };

    place.append(crumbs("authentication", "Authentication", id || "New authenticator"),
        id ? formOf(id) : formByChoice("Type", Object.entries(AUTHENTICATORS).map(([kind, [title]]) => [kind, title]), formOf));
}

async function show(place, [id, part], query) {
    if (id !== undefined) return part === "users" ? users(place, id, query) : edit(place, id);
    const path = (a) => pathOf(a.id);
    const [chain] = await Promise.all([withStatus(await get("/authentication"), path), loadLocks()]);
    const lock = lockOf("authentication");

    place.append(lockNotice(lock), h("div.bar.middle", {}, h("span.grow", {}, chain.length ? "Authenticators are consulted in order until one accepts or refuses the client."
        : "There is no authenticator. Every client may connect, unless the security profile refuses it."), !lock && createLink("authentication/", "Create authenticator")),
    card("", table([
        ["Authenticator", (a) => h("a", { href: `#${path(a)}` }, a.id)], ["Users", (a) => a.backend !== "built_in_database" ? undefined
            : a.enable ? h("a", { href: `#${path(a)}/users` }, "Manage users") : "Enable it to manage its users"],
        ["Status", state], ["Accepted", count("success"), "number"], ["Refused", count("failed"), "number"], ["No match", count("nomatch"), "number"],
        ["", (a) => lock ? "" : [chain.indexOf(a) > 0 && destroyButton(place, "Move to top", `Let ${a.id} decide first who may connect?`, "PUT", `${path(a)}/position/front`, { kind: "" }), " ",
            enableButton(place, path(a), a.enable, a.enable ? `Disable ${a.id}? It no longer accepts or refuses any client.` : `Let ${a.id} accept and refuse clients?`), " ",
            destroyButton(place, "Delete", `Delete ${a.id}?`, "DELETE", path(a))]],
    ], chain, "There are no authenticators.")));
    return undefined;
}

export default { authentication: show };
