// access.js - who is kept out, and who may log in here.
import { api, askWithNextChange, get, has, mayChange, session } from "../api.js";
import { conflictGuard, withChanges } from "../changes.js";
import { act, again, announce, button, card, choice, crumbs, facts, field, goTo, h, isConfirmed, pill, submit, table, values, when } from "../dom.js";
import { pages } from "./clients.js";
import { secondFactorPolicy, userPath } from "./sign-on.js";

const remove = (place, what, path) => button(place, "Delete", () => api("DELETE", path), { kind: "danger", sure: `Delete ${what}?` });

async function bans(place, _, { who, ...query }) {
    const kinds = ["clientid", "username", "peerhost", "clientid_re", "username_re", "peerhost_net"];
    const form = h("form.bar", {},
        field("Type", choice("as", kinds)),
        field("Value", h("input", { name: "who", value: who, required: true })),
        field("Reason", h("input", { name: "reason" })),
        field("Until", h("input", { name: "until", type: "datetime-local" })),
        h("button.main", {}, "Ban"));

    submit(place, form, async (row) => {
        const ban = { ...row, by: session.user, until: row.until && new Date(row.until).toISOString() };
        const doubt = row.who === row.who.trim() ? "" : " The value begins or ends with a space, and matches only a client that has it too.";

        return await isConfirmed(`Ban ${row.as} "${row.who}"?${doubt}`, "POST", "/banned", ban) && api("POST", "/banned", ban);
    });
    place.append(form);
    const { data, meta } = await get("/banned", { limit: 50, ...query });

    place.append(h("section.card", {}, table([
        ["Type", (b) => b.as], ["Value", (b) => b.who], ["Reason", (b) => b.reason], ["By", (b) => b.by],
        ["Until", (b) => b.until === "infinity" ? "forever" : when(b.until)],
        ["", (b) => remove(place, `the ban of ${b.who}`, `/banned/${b.as}/${encodeURIComponent(b.who)}`)],
    ], data, "Nobody is banned."), pages("banned", query, meta)));
}

const scopesText = ({ scopes }) => Array.isArray(scopes) ? scopes.join(", ") || "none" : "all";
const linkIfAdministrator = (path, text) => mayChange() ? h("a", { href: `#/${path}` }, text) : text;

// A box for each scope. read() returns the value of `scopes`.
async function scopesControl(path, chosen) {
    const { scopes } = await get(path);
    const isLimited = Array.isArray(chosen);
    const boxes = scopes.map(({ name }) => h("input", { type: "checkbox", value: name, checked: isLimited && chosen.includes(name) }));
    const list = h("div", { hidden: !isLimited }, scopes.map((s, i) => h("p", {}, h("label", {}, boxes[i], " ", h("code", {}, s.name), " ", h("small", {}, s.desc)))));
    const limit = h("input", { type: "checkbox", checked: isLimited, onchange: () => { list.hidden = !limit.checked; } });

    return { limit: h("label", {}, limit, " Limit to scopes"), list, read: () => limit.checked ? boxes.filter((b) => b.checked).map((b) => b.value) : "unset" };
}

// The page of one user or key. reload() reads it again, and save(changes, latest) gets the changed fields.
// more() returns the fields that the caller adds to the form.
async function rightsForm(place, back, it, { roles, scopesPath, reload, save, more }) {
    const scopes = await scopesControl(scopesPath, it.scopes);
    const form = h("form.card", {}, h("div.bar", {}, field("Role", choice("role", roles, it.role)), scopes.limit), scopes.list, h("button.main", {}, "Save"));
    const read = () => ({ role: values(form).role, scopes: scopes.read(), ...more?.() });
    const before = read();
    const others = conflictGuard(it);

    form.addEventListener("submit", act(place, async () => {
        const latest = await reload();

        await save(withChanges({}, others.check(latest, before, read()), read()), latest);
        goTo(back);
    }));
    return form;
}

function passwordReset(place, it) {
    const form = h("form.bar", {}, field("New password", h("input", { name: "new_pwd", type: "password", required: true, autocomplete: "new-password" })), h("button", {}, "Set password"));

    submit(place, form, async (body) => {
        await api("POST", userPath(it, "/change_pwd"), body);
        announce(h("p.done", {}, `${it.username} has a new password, and is logged out.`));
    });
    return card("Password", form);
}

async function readUser(name, backend) {
    const it = (await get("/users")).find((u) => u.username === name && u.backend === backend);

    if (!it) throw new Error(`There is no user ${name}.`);
    return it;
}

const ROLE_REVERTS = "this role lasts only until the user's next sign-on. To change it for good, change the user's role at the provider.";

// With a role_expr, each sign-on sets the role.
async function signOnRoleWarnings() {
    if (!has("GET /sso/{backend}")) return [`If single sign-on takes roles from the provider, ${ROLE_REVERTS}`];
    const isFromProvider = (await get("/sso")).length > 0 && (await get("/sso/oidc")).role_expr;

    return isFromProvider ? [`Single sign-on takes roles from the provider, so ${ROLE_REVERTS}`] : [];
}

async function user(place, name, backend) {
    const it = await readUser(name, backend);

    async function save(changes, { description }) {
        if (backend === "oidc" && changes.role) askWithNextChange(await signOnRoleWarnings());
        await api("PUT", userPath(it), { ...changes, description });
    }

    place.append(crumbs("users", "Users", name),
        await rightsForm(place, "users", it, { roles: ["administrator", "viewer"], scopesPath: "/user_scopes", reload: () => readUser(name, backend), save }));
    if (backend === "local" && name !== session.user) place.append(passwordReset(place, it));
    if (!has("POST /users/{username}/mfa")) return;
    place.append(card("Second factor", h("div.bar.middle", {}, it.mfa === "totp" ? pill("TOTP", "good") : pill("none"),
        button(place, it.mfa === "totp" ? "Reset" : "Require", () => api("POST", userPath(it, "/mfa"), { mechanism: "totp" }), { sure: `Log ${name} out, and ask for a new second factor at the next login?` }),
        it.mfa === "totp" && button(place, "Remove", () => api("DELETE", userPath(it, "/mfa")), { kind: "danger", sure: `Let ${name} log in without a second factor?` }))));
}

async function userDeletionQuestion(u, apiKeys) {
    const [me, all] = await Promise.all([get("/whoami"), get("/users")]);
    const isLocalAdministrator = ({ backend, role }) => backend === "local" && role === "administrator";
    const names = apiKeys.filter((k) => k.created_by === (u.backend === "oidc" ? "oidc:" : "") + u.username).map((k) => k.name);

    if (isLocalAdministrator(u) && all.filter(isLocalAdministrator).length === 1) throw new Error(`${u.username} is the last administrator with a password. Add another one first.`);
    if (u.username === session.user && (u.backend === "oidc") === (me.backend === "oidc")) throw new Error("You cannot delete your own user. Log in as another administrator first.");
    return `Delete the user ${u.username}${names.length ? `, whose API keys (${names.join(", ")}) remain` : ""}?`;
}

async function users(place, [name, backend = "local"]) {
    if (name) return user(place, name, backend);
    const scopes = await scopesControl("/user_scopes");
    const apiKeys = mayChange() && has("GET /api_key") ? await get("/api_key") : [];
    const form = h("form.bar", {},
        field("User name", h("input", { name: "username", required: true, autocomplete: "off" })),
        field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "new-password" })),
        field("Role", choice("role", ["viewer", "administrator"])),
        field("Description", h("input", { name: "description" })),
        scopes.limit, h("button.main", {}, "Add"));

    submit(place, form, (row) => api("POST", "/users", { ...row, scopes: scopes.read() }));
    place.append(form, scopes.list, h("section.card", {}, table([
        ["User", (u) => linkIfAdministrator(`users/${encodeURIComponent(u.username)}/${u.backend}`, u.username)],
        ["Login", (u) => (u.backend === "oidc" ? "single sign-on" : "password") + (u.mfa === "totp" ? " and TOTP" : "")],
        ["Role", (u) => u.role], ["Scopes", scopesText], ["Description", (u) => u.description],
        ["", (u) => button(place, "Delete", () => api("DELETE", userPath(u)), { kind: "danger", sure: () => userDeletionQuestion(u, apiKeys) })],
    ], await get("/users"), "Nobody may log in.")), await secondFactorPolicy(place));
    return undefined;
}

const KEY_ROLES = ["viewer", "publisher", "administrator"];

const expiryField = (value) => field("Last day (UTC; empty: no expiry)", h("input", { name: "last_day", type: "date", value }));
const lastDayOf = (key) => key.expired_at === "infinity" ? "" : key.expired_at.slice(0, 10);
const expiryOf = (lastDay) => lastDay ? `${lastDay}T23:59:59Z` : "infinity";

async function apiKey(place, name) {
    const path = `/api_key/${encodeURIComponent(name)}`;
    const it = await get(path);
    const enable = h("input", { type: "checkbox", checked: it.enable });
    const expiry = expiryField(lastDayOf(it));
    const form = await rightsForm(place, "keys", it, { roles: KEY_ROLES, scopesPath: "/api_key_scopes", reload: () => get(path), save: (changes) => api("PUT", path, changes),
        more: () => ({ enable: enable.checked, expired_at: expiryOf(expiry.querySelector("input").value) }) });

    form.firstChild.append(expiry, h("label", {}, enable, " Enabled"));
    place.append(crumbs("keys", "API keys", name), form);
}

async function keys(place, [name]) {
    if (name) return apiKey(place, name);
    const scopes = await scopesControl("/api_key_scopes");
    const form = h("form.bar", {},
        field("Name", h("input", { name: "name", required: true })),
        field("Role", choice("role", KEY_ROLES)),
        field("Description", h("input", { name: "desc" })), expiryField(""),
        scopes.limit, h("button.main", {}, "Create"));
    const list = card("", table([
        ["Name", (k) => linkIfAdministrator(`keys/${encodeURIComponent(k.name)}`, k.name)], ["Key", (k) => h("code", {}, k.api_key)], ["Role", (k) => k.role], ["Scopes", scopesText],
        ["Status", (k) => k.expired ? pill("expired", "bad") : k.enable ? pill("enabled", "good") : pill("disabled")], ["Created", (k) => when(k.created_at)],
        ["Created by", (k) => k.created_by ?? "unknown"], ["Last day", (k) => lastDayOf(k) || "no expiry"],
        ["", (k) => remove(place, `the key ${k.name}`, `/api_key/${encodeURIComponent(k.name)}`)],
    ], await get("/api_key"), "There are no API keys."));

    submit(place, form, async ({ last_day: lastDay, ...typed }) => {
        const key = await api("POST", "/api_key", { ...typed, expired_at: expiryOf(lastDay), scopes: scopes.read() });

        announce(card("Copy the secret now: it is not shown again", facts([["Name", key.name], ["Key", h("code", {}, key.api_key)], ["Secret", h("code", {}, key.api_secret)]])));
    });
    place.append(form, scopes.list, list);
    return undefined;
}

function password(place) {
    const secret = (label, name, autocomplete) => field(label, h("input", { name, type: "password", required: true, autocomplete }));
    const form = h("form.bar", {}, secret("Current password", "old_pwd", "current-password"), secret("New password", "new_pwd", "new-password"),
        secret("Repeat new password", "repeated", "new-password"), h("button.main", {}, "Change password"));

    form.addEventListener("submit", act(place, async () => {
        const { repeated, ...passwords } = values(form);

        if (repeated !== passwords.new_pwd) throw new Error("The two new passwords differ.");
        await api("POST", `/users/${encodeURIComponent(session.user)}/change_pwd`, passwords);
        session.forget();
        again();
    }));
    place.append(h("section.card", {}, h("p", {}, `After the change, log in again as ${session.user}.`), form));
}

export default { banned: bans, password, users, keys };
