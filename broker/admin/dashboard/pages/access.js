// access.js - who is kept out, and who may log in here.
import { api, get, mayChange, session } from "../api.js";
import { act, again, button, choice, field, h, pill, submit, table, values, when } from "../dom.js";
import { pages } from "./clients.js";

const remove = (place, what, path) => button(place, "Delete", () => api("DELETE", path), { kind: "danger", sure: `Delete ${what}?` });

async function bans(place, _, query) {
    const kinds = ["clientid", "username", "peerhost", "clientid_re", "username_re", "peerhost_net"];
    const form = h("form.bar", {},
        field("Type", choice("as", kinds)),
        field("Value", h("input", { name: "who", required: true })),
        field("Reason", h("input", { name: "reason" })),
        field("Until", h("input", { name: "until", type: "datetime-local" })),
        h("button.main", {}, "Ban"));

    submit(place, form, (row) => api("POST", "/banned", row.until ? { ...row, until: new Date(row.until).toISOString() } : row));
    place.append(form);
    const { data, meta } = await get("/banned", { limit: 50, ...query });

    place.append(h("section.card", {}, table([
        ["Type", (b) => b.as], ["Value", (b) => b.who], ["Reason", (b) => b.reason], ["By", (b) => b.by],
        ["Until", (b) => b.until === "infinity" ? "forever" : when(b.until)],
        ["", (b) => remove(place, `the ban of ${b.who}`, `/banned/${b.as}/${encodeURIComponent(b.who)}`)],
    ], data, "Nobody is banned."), pages("banned", query, meta)));
}

async function users(place) {
    const form = h("form.bar", {},
        field("User name", h("input", { name: "username", required: true, autocomplete: "off" })),
        field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "new-password" })),
        field("Role", choice("role", ["administrator", "viewer"])),
        field("Description", h("input", { name: "description" })),
        h("button.main", {}, "Add"));

    submit(place, form, (row) => api("POST", "/users", row));
    place.append(form, h("section.card", {}, table([
        ["User", (u) => u.username], ["Role", (u) => u.role], ["Description", (u) => u.description],
        ["", (u) => remove(place, `the user ${u.username}`, `/users/${encodeURIComponent(u.username)}`)],
    ], await get("/users"), "Nobody may log in.")));
}

async function keys(place) {
    const shown = h("div");
    const form = h("form.bar", {},
        field("Name", h("input", { name: "name", required: true })),
        field("Role", choice("role", ["administrator", "viewer", "publisher"])),
        field("Description", h("input", { name: "desc" })),
        h("button.main", {}, "Create"));
    const list = h("section.card");
    const refresh = async () => list.replaceChildren(table([
        ["Name", (k) => k.name], ["Key", (k) => h("code", {}, k.api_key)], ["Role", (k) => k.role],
        ["Status", (k) => k.expired ? pill("expired", "bad") : k.enable ? pill("enabled", "good") : pill("disabled")], ["Created", (k) => when(k.created_at)],
        ["", (k) => remove(place, `the key ${k.name}`, `/api_key/${encodeURIComponent(k.name)}`)],
    ], await get("/api_key"), "There are no API keys."));

    form.addEventListener("submit", act(place, async () => {
        const key = await api("POST", "/api_key", values(form));

        shown.replaceChildren(h("section.card", {}, h("h2", {}, "Copy the secret now: it is not shown again"),
            h("dl", {}, h("dt", {}, "Key"), h("dd", {}, h("code", {}, key.api_key)), h("dt", {}, "Secret"), h("dd", {}, h("code", {}, key.api_secret)))));
        await refresh();
    }));
    place.append(mayChange() ? form : "", shown, list);
    await refresh();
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

export const banned = [{ path: "banned", title: "Banned clients", needs: "GET /banned", show: bans }];
export const account = [{ path: "password", title: "Change password", needs: "POST /users/{username}/change_pwd", show: password }];
export const system = [
    { path: "users", title: "Users", needs: "GET /users", show: users },
    { path: "keys", title: "API keys", needs: "GET /api_key", show: keys },
];
