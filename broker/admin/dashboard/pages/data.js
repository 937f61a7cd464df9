// data.js - export and import, also of an EMQX export.
import { api, download, get } from "../api.js";
import { act, announce, button, card, facts, field, h, number, submit, table, when } from "../dom.js";
import { labelOf } from "../fields.js";
import { pages } from "./clients.js";

const PIECE_BYTES = 8 << 20;

// Returns the file's name on the node.
async function upload(file) {
    const name = file.name.replaceAll(/[^\w.-]/g, "_");

    for (let from = 0; from === 0 || from < file.size; from += PIECE_BYTES) {
        const body = new FormData();

        body.append("filename", file.slice(from, from + PIECE_BYTES), name);
        await api("POST", `/data/files?from_byte=${from}`, body);
    }
    return name;
}

// Asks with the report of a dry run, and shows that of the import. Both are the text that ctl prints.
async function runImport(query, file) {
    const report = (more) => api("POST", `/data/import?${new URLSearchParams({ ...query, ...more })}`, file);

    if (!confirm(`Import ${file.filename}? If it replaces your own login, you need the password of the file.\n\n${(await report({ dry_run: true })).text}`)) return;
    announce(card(`Imported ${file.filename}.`, h("pre", {}, (await report({ report: true })).text)));
}

async function createExport() {
    const { filename, omitted } = await api("POST", "/data/export", {});

    announce(card(`Created ${filename}.`, table([["Not in the export", (o) => o.description], ["Count", (o) => number(o.count), "number"]], omitted, "Nothing was left out.")));
}

async function listExports(place, _, query) {
    const { data, meta } = await get("/data/files", { limit: 50, ...query });
    const path = (f) => `/data/files/${encodeURIComponent(f.filename)}?${new URLSearchParams({ node: f.node })}`;
    const form = h("form.bar", {}, field("Export file", h("input", { type: "file", name: "file", required: true })), h("button", {}, "Upload"));
    const importFile = ({ filename, node }) => act(place, () => runImport({}, { filename, node }));

    submit(place, form, ({ file }) => upload(file));
    place.append(h("div.bar.middle", {}, h("span.grow", {}, "An export holds sessions, retained messages, users and settings. It contains secrets."),
        button(place, "Create export", createExport, { kind: "main" })), form, card("", table([
        ["File", (f) => f.filename], ["Node", (f) => f.node], ["Created", (f) => when(f.created_at)], ["Bytes", (f) => number(f.size), "number"],
        ["", (f) => [h("button", { onclick: act(place, () => download(path(f), f.filename)) }, "Download"), " ", h("button", { onclick: importFile(f) }, "Import"), " ",
            button(place, "Delete", () => api("DELETE", path(f)), { kind: "danger", sure: `Delete ${f.filename}?` })]],
    ], data, "There are no exports."), pages("export", query, meta)));
}

function importReport({ version, counts, settings = {}, left_out: leftOut = {}, changed = {}, kept = {} }) {
    const notes = (title, byReason) => Object.keys(byReason).length > 0 && card(title, table([["Reason", ([reason]) => reason], ["Count", ([, note]) => number(note.count), "number"],
        ["Examples", ([, note]) => note.examples.join(", ")]], Object.entries(byReason), ""));

    return [card(`Export of EMQX ${version ?? ""}`, table([["Data", ([kind]) => labelOf(kind)],
        ...["added", "changed", "unchanged", "kept"].map((key) => [labelOf(key), ([, n]) => number(n[key]), "number"])], Object.entries(counts), "It holds no data.")),
    notes("Not imported", leftOut), notes("Changed or deleted here, and kept so", kept), notes("Imported with changes", changed),
    card("Settings", h("details", {}, h("summary", {}, `${Object.keys(settings).length} settings change`), facts(Object.entries(settings).map(([key, value]) => [key, value ?? "removed"]))))];
}

function emqxImport(place) {
    const file = h("input", { type: "file", required: true });
    const leaveOut = h("input", { type: "text", placeholder: "authentication.gssapi:kerberos" });
    const tablesOnly = h("input", { type: "checkbox" });
    const form = h("form.bar", {}, field("EMQX export", file), field("Leave out", leaveOut),
        h("label.check", {}, tablesOnly, "Tables only"), h("button.main", {}, "Check"));
    const report = h("div");

    form.addEventListener("submit", act(place, async () => {
        report.replaceChildren();
        const filename = await upload(file.files[0]);
        const query = { leave_out: leaveOut.value.replaceAll(/\s/g, ""), tables_only: tablesOnly.checked };
        const plan = await api("POST", `/data/import?${new URLSearchParams({ ...query, dry_run: true })}`, { filename });

        if (plan.format === "mainspring") throw new Error("This file is a Mainspring export. Import it on the page Export and import.");
        const run = h("button.main", { onclick: act(place, () => runImport(query, { filename })) }, "Import");

        report.append(h("div", {}, importReport(plan), h("p", {}, run)));
    }));
    place.append(card("", h("p", {}, "Run ", h("code", {}, "emqx ctl data export"), " on EMQX 5 or 6 and choose the file. Check shows what the import would do and changes nothing."), form), report);
}

export default { export: listExports, import: emqxImport };
