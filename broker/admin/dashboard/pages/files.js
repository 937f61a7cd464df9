// files.js - file transfer: unfinished uploads, files that wait for their export, and exported files.
import { api, download, get, getOr, has } from "../api.js";
import { act, again, breakable, button, card, h, number, pill, poll, table, update, when } from "../dom.js";
import { rootForm } from "./settings.js";

const EVERY_MS = 3000;
const PAGE_ROWS = 50;
const ALARMS = ["file_export_failing", "file_transfer_full", "file_copies_missing"];

const pathOf = (f) => `/file_transfer/file?${new URLSearchParams({ fileref: f.fileref })}`;
const identity = [["Name", (f) => f.name ?? "(no init yet)"], ["Site", (f) => f.site ?? ""], ["Client", (f) => f.clientid], ["File ID", (f) => f.fileid]];
const bytes = ["Bytes", (f) => number(f.size), "number"];
const declaredSize = ["Declared size", (f) => (f.size ? number(f.size) : ""), "number"];

const discard = (place, f) => button(place, "Discard", () => api("DELETE", pathOf(f)), { kind: "danger", sure: `Discard ${f.name ?? f.fileid}? It is then never exported.` });

const downloadButton = (place, f) => h("button", { type: "button", onclick: act(place, () => download(pathOf(f), f.name)) }, "Download");

function target(f) {
    if (f.exporter === "local") return `${f.node}: ${f.location}`;
    return f.exporter === "federation" ? `link ${f.location}` : f.location;
}

function section(title, name, page, columns, nothing) {
    return card(title, table(columns, page.files, nothing), page.cursor ? h("a", { href: `#/files?${name}=${page.cursor}` }, "Next page") : "");
}

async function lists(place, query) {
    const list = (path, name, more) => get(path, { limit: PAGE_ROWS, ...more, ...(query[name] ? { following: query[name] } : {}) });
    const [uploads, waiting, exported, alarms] = await Promise.all([list("/file_transfer/uploads", "uploads"),
        list("/file_transfer/files", "waiting", { status: "waiting" }), list("/file_transfer/files", "exported", { status: "exported" }),
        getOr({ data: [] }, "/alarms", { limit: 1000 })]);

    return [alarms.data.filter((a) => ALARMS.includes(a.name)).map((a) => h("p", {}, pill(a.name, "bad"), " ", a.message)),
        section("Waiting for their export", "waiting", waiting,
            [...identity, bytes, ["Finished", (f) => when(f.timestamp)], ["", (f) => [downloadButton(place, f), " ", discard(place, f)]]], "No file waits."),
        section("Unfinished uploads", "uploads", uploads, [...identity, declaredSize, ["Expires", (f) => when(f.expires_at)], ["", (f) => discard(place, f)]], "No upload is unfinished."),
        section("Exported", "exported", exported,
            [...identity, bytes, ["Finished", (f) => when(f.timestamp)], ["Exported to", (f) => h("div.details.place", {}, breakable(target(f)))], ["", (f) => (f.exporter === "local" ? downloadButton(place, f) : "")]],
            "No file has been exported.")];
}

async function show(place, _, query) {
    const { enable } = await get("/file_transfer");
    const content = h("div");

    place.append(h("p", {}, "Clients send files in segments to ", h("code", {}, "$file/"), ". The broker verifies each file, and exports it to a folder, to Blob Storage or over a federation link."));
    if (enable) place.append(content);
    else place.append(card("", h("p", {}, "File transfer is off. ", button(place, "Turn on", () => api("PUT", "/configs?mode=merge", "file_transfer.enable = true", "text/plain")))));
    if (has("GET /configs/{root}")) place.append(card("Settings", await rootForm("file_transfer", [], async () => {
        if ((await get("/file_transfer")).enable !== enable) again();
    })));
    return enable ? poll(place, EVERY_MS, async () => update(content, await lists(place, query))) : undefined;
}

export default { files: show };
