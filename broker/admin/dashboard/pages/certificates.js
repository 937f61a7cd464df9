// certificates.js - every certificate with its users and expiry, and the upload of managed bundles.
import { api, get, severalNodes } from "../api.js";
import { button, card, choice, field, goTo, h, isConfirmed, pill, submit, table } from "../dom.js";

const DAY_MS = 86400000;
const SOON_DAYS = 30;

const bundlePath = (name) => `/certs/global/name/${encodeURIComponent(name)}`;

function expiry({ error, unused, expires_at: until }) {
    const days = Math.floor((new Date(until) - Date.now()) / DAY_MS);

    if (error) return [pill("unusable", "bad"), " ", error];
    if (unused) return [pill("unused", "warn"), " no trusted CA has signed it"];
    if (!until) return "never";
    return [new Date(until).toLocaleDateString(), " ", days < 0 ? pill("expired", "bad") : pill(`${days} d left`, days < SOON_DAYS ? "warn" : "good")];
}

function uploadForm(place) {
    const file = (label, name) => field(label, h("input", { name, type: "file" }));
    const form = h("form.bar", {},
        field("Name (bundle_name)", h("input", { name: "name", required: true, pattern: "[0-9A-Za-z][0-9A-Za-z_\\-]*" })),
        file("Certificate chain", "chain"), file("Private key", "key"), file("CA certificates", "ca"),
        field("Key password", h("input", { name: "key_password", type: "password", autocomplete: "off" })),
        h("button.main", {}, "Upload"));

    submit(place, form, async (typed) => {
        const parts = new FormData();

        for (const kind of ["chain", "key", "ca"]) if (typed[kind].size) parts.set(kind, typed[kind]);
        if ([...parts].length === 0) throw new Error("Choose a certificate chain, a private key or CA certificates.");
        if (parts.has("chain") || parts.has("key")) parts.set("key_password", typed.key_password ?? "");
        return await isConfirmed({ ifAny: `Upload to the existing ${typed.name}?` }, "POST", bundlePath(typed.name), parts) && api("POST", bundlePath(typed.name), parts);
    });
    return form;
}

async function certificates(place, _, { node }) {
    const nodes = await severalNodes();
    const chooser = choice("node", nodes, node);
    const isUnused = (c) => c.source === "bundle" && !c.used_by.length;

    chooser.addEventListener("change", () => goTo(`certificates?${new URLSearchParams({ node: chooser.value })}`));
    place.append(h("p", {}, "A managed certificate is a named chain with its key and CA certificates. Every node has it, and settings refer to it by its name."),
        uploadForm(place), card("", nodes.length ? h("div.bar", {}, field("Files of node", chooser)) : "", table([
        ["Name", (c) => [pill(c.source), " ", c.name]], ["Part", (c) => ({ ca: "CA", crl: "CRL" })[c.kind] ?? "certificate"],
        ["Subject", (c) => c.issuer && [c.subject ?? c.issuer, c.dns_names?.length ? h("div", {}, h("small", {}, c.dns_names.join(", "))) : ""]],
        ["Used by", (c) => c.used_by.length ? c.used_by.map((user) => h("div", {}, user)) : "nothing"],
        ["Expires", (c) => [expiry(c), Object.entries(c.problems ?? {}).map(([use, problem]) => h("div", {}, pill("problem", "warn"), ` ${use}: ${problem}`))].flat()],
        ["", (c) => isUnused(c) ? button(place, "Delete", () => api("DELETE", bundlePath(c.name)), { kind: "danger", sure: `Delete all parts of ${c.name}?` }) : ""],
    ], await get("/certs", nodes.length ? { node: chooser.value } : undefined), "No certificate is in use.")));
}

export default { certificates };
