// sign-on.js - the settings of single sign-on, and one's own second factor.
import { api, get, has, session } from "../api.js";
import { act, again, button, card, facts, h, pill } from "../dom.js";
import { schemaForm, schemas, without } from "../form.js";

const FIRST = ["enable", "issuer", "clientid", "secret", "dashboard_addr", "scopes", "name_var", "role_source", "role_expr"];
const NEW_SETTINGS = { enable: true, dashboard_addr: location.origin, scopes: ["openid", "profile"], role_source: "id_token" };

export const userPath = ({ username, backend }, rest = "") => `/users/${encodeURIComponent(username)}${rest}${backend === "oidc" ? "?backend=oidc" : ""}`;

async function singleSignOn(place) {
    const [status] = await get("/sso");
    const schema = (await schemas()).settings.properties.dashboard.properties.sso["x-fields"].properties.oidc;
    const value = status ? without(await get("/sso/oidc"), ["backend"]) : NEW_SETTINGS;
    const state = !status?.enable ? pill("off") : status.running ? pill("running", "good") : pill("not running", "bad");

    place.append(card("OpenID Connect", facts([
        ["Status", state], ["Last error", status?.last_error || null],
        ["Redirect URI", h("code", {}, `${(value.dashboard_addr ?? location.origin).replace(/\/$/, "")}/api/v5/sso/oidc/callback`)],
    ]), status && h("p", {}, button(place, "Delete", () => api("DELETE", "/sso/oidc"), { kind: "danger", sure: "Delete these settings and log out all their users?" }))),
    schemaForm({ schema: schema["x-fields"] ?? schema, value, first: FIRST, configKey: "dashboard.sso.oidc", done: again, reload: status && (() => get("/sso/oidc")),
        save: (settings) => api("PUT", "/sso/oidc?replace=true", { ...settings, backend: "oidc" }) }));
}

async function secondFactor(place) {
    const me = await get("/whoami");
    const isOn = me.mfa === "totp";
    const form = h("form.bar", {}, h("button.main", {}, isOn ? "Remove" : "Set up"));

    form.addEventListener("submit", act(place, async () => {
        if (!confirm(isOn ? "Log in without a second factor from now on?" : "Log out now, and set up a second factor at the next login?")) return;
        await api(isOn ? "DELETE" : "POST", userPath(me, "/mfa"), isOn ? undefined : { mechanism: "totp" });
        if (!isOn) session.forget();
        again();
    }));
    place.append(card("", h("p", {}, isOn ? "Your login needs a code from your authenticator app."
        : "Setting up logs you out. Your next login shows a key for your authenticator app."), form));
}

// Whether every local user needs a second factor.
export async function secondFactorPolicy(place) {
    if (!has("POST /users/{username}/mfa") || !has("PUT /configs/{root}")) return "";
    const settings = await get("/configs/dashboard");
    const isOn = settings.default_mfa?.mechanism === "totp";

    return h("div.bar.middle", {}, `A second factor is ${isOn ? "required of all local users" : "optional"}.`,
        button(place, isOn ? "Make it optional" : "Require it", async () => api("PUT", "/configs/dashboard", { ...await get("/configs/dashboard"), default_mfa: isOn ? "none" : { mechanism: "totp" } }),
            { sure: isOn ? "Let local users log in without a second factor?" : "Log out all local users without a second factor? They set one up at their next login." }));
}

export default { sso: singleSignOn, "second-factor": secondFactor };
