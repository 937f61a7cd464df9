// devices.js - the PLCs and instruments that this broker reads: their states and tags, a browser of their addresses, and the import.
import { api, get, mayChange } from "../api.js";
import { inControlWords } from "../controls.js";
import { act, button, card, choice, createLink, crumbs, facts, field, goTo, h, number, pill, poll, problem, table, update, values, when } from "../dom.js";
import { labelOf } from "../labels.js";
import { loadLocks, lockNotice, lockWithin } from "../locks.js";
import { reasonOf, statePill, stateWithReason, withVerdicts } from "../verdicts.js";
import { writeCard } from "./device-write.js";
import { mergeDevice, putTagsFile, showEditDevice, showNewDevice } from "./new-device.js";

const EVERY_MS = 1000;
const SHOWN_TAGS = 200;
const LIVE_NODES = 50;
const KINDS = { good: "good", uncertain: "warn", bad: "bad" };
const RESERVED = ["state", "alarm", "cmd", "cmd_resp", "data"];
const FACT_TITLES = { certificate_end_client: "Client certificate expires", certificate_end_server: "Server certificate expires", clock_offset_ms: "Clock offset (ms)" };
const COLUMNS = ["address", "type", "unit", "description", "sub_device"];

const pathOf = (name) => `/devices/${encodeURIComponent(name)}`;
const judged = (word, reason) => word && pill(reason ? `${word}: ${reason}` : word, KINDS[word]);
const shownValue = (tag) => tag.text === undefined || tag.quality === "bad" ? undefined
    : `${tag.text.length > 120 ? `${tag.text.slice(0, 120)}…` : tag.text}${tag.unit ? `\u00a0${tag.unit}` : ""}`;

function save(text, filename) {
    const link = h("a", { href: URL.createObjectURL(new Blob([text], { type: "text/csv" })), download: filename });

    link.click();
    setTimeout(() => URL.revokeObjectURL(link.href), 60000);
}

// ---- the list ----

function deviceTable(devices) {
    return card("Devices", table([
        ["Device", (d) => h("a", { href: `#${pathOf(d.name)}` }, d.name)],
        ["State", (d) => stateWithReason(d.verdict)],
        ...devices.some((d) => d.node) ? [["Node", (d) => d.node]] : [],
        ["Driver", (d) => d.driver],
        ["Endpoint", (d) => d.endpoint],
        ["Tags", (d) => number(d.tag_count), "number"],
        ["Bad tags", (d) => d.bad_tags ? pill(number(d.bad_tags), "warn") : number(d.bad_tags), "number"],
        ["Missed periods", (d) => number(d.missed_periods), "number"],
    ], [...devices].sort((a, b) => (a.state === "online") - (b.state === "online")), "No device is configured."));
}

const base64Of = (file) => new Promise((resolve, reject) => {
    const reader = new FileReader();

    reader.onload = () => resolve(reader.result.slice(reader.result.indexOf(",") + 1));
    reader.onerror = () => reject(reader.error);
    reader.readAsDataURL(file);
});

function importResult(result) {
    return [
        h("p", {}, `${number(result.tags)} tags${result.driver ? ` for driver = ${result.driver}` : ""}, ${number(result.left_out)} rows left out.`),
        result.tags > 0 && h("button", { type: "button", onclick: () => save(result.csv, "tags.csv") }, "Download tags.csv"),
        result.problems.length > 0 && table([
            ["File", (p) => p.file], ["Row", (p) => p.row, "number"], ["Tag", (p) => p.name || undefined],
            ["Outcome", (p) => p.left_out ? pill("left out", "bad") : pill("warning", "warn")], ["Reason", (p) => inControlWords(p.reason)],
        ], result.problems.slice(0, 1000)),
    ];
}

function importCard() {
    const files = h("input", { type: "file", multiple: true, required: true });
    const result = h("div");
    const form = h("form.bar", {}, field("Files", files), field("Driver", choice("driver", ["automatic", "s7", "opcua", "modbus"])),
        field("Data block number", h("input", { name: "db", type: "number", min: 1, max: 65535 })),
        field("Modbus unit", h("input", { name: "unit", type: "number", min: 1, max: 255 })), h("button", {}, "Convert"));
    const place = card("Import a tag list", h("p", {}, "Converts the tag lists of TIA Portal, Kepware and Neuron to a tags file, which a device's page uploads."), form, result);

    form.addEventListener("submit", act(place, async () => {
        const { driver, db, unit } = values(form);

        result.replaceChildren();
        update(result, importResult(await api("POST", "/devices_import", {
            files: await Promise.all([...files.files].map(async (file) => ({ name: file.name, content: await base64Of(file) }))),
            ...driver !== "automatic" && { driver }, ...db && { db: Number(db) }, ...unit && { unit: Number(unit) },
        })));
    }));
    return place;
}

function uploadCard(device) {
    const file = h("input", { type: "file", required: true });
    const said = h("div", { role: "status" });
    const form = h("form.bar", {}, field("Tags file (CSV)", file), h("button", {}, "Upload"));
    const place = card("Upload a tag list", h("p", {}, "It replaces the previous list on all nodes. Tags from the form stay, unless a row has their name. ", h("a", { href: "#/devices" }, "Convert"), " a list of TIA Portal, Kepware or Neuron first."), form, said);

    form.addEventListener("submit", act(place, async () => {
        said.replaceChildren();
        const content = await base64Of(file.files[0]);
        const { tags, warnings } = await api("POST", "/devices_import/tags", { content });

        await putTagsFile(device, tags, { name: file.files[0].name, content });
        form.reset();
        update(said, h("p", {}, `Saved tags: ${number(tags.length)}.`), warnings.map((text) => h("p", {}, pill("warning", "warn"), " ", text)));
    }));
    return place;
}

// ---- the browser of addresses ----

// Returns a function that gives each node a tag name of its own.
function tagNamer(existing = []) {
    const taken = new Set([...RESERVED, ...existing]);

    return (node) => {
        const base = [...node.path.replaceAll('"', "").replace(/[/+#\s\p{Cc}]+/gu, "_")].slice(-60).join("") || "tag";
        let name = base;

        for (let n = 2; taken.has(name); n++) name = `${base}_${n}`;
        taken.add(name);
        return name;
    };
}

// Returns how many were new.
async function addTags(device, nodes) {
    const { tags } = await get(pathOf(device));
    const nameOf = tagNamer(tags.map((tag) => tag.name));
    const isRead = (node) => tags.some((tag) => tag.address === node.address && (!node.sub_device || tag.name === tagNamer()(node)));
    const added = nodes.filter((node) => !isRead(node))
        .map((node) => ({ name: nameOf(node), ...Object.fromEntries(COLUMNS.filter((key) => node[key]).map((key) => [key, node[key]])) }));

    if (added.length) await mergeDevice(device, { tags: added });
    return added.length;
}

function csvOf(nodes) {
    const columns = COLUMNS.filter((column) => column === "address" || nodes.some((node) => node[column]));
    const nameOf = tagNamer();
    // As tags_file.c does it, an apostrophe keeps a spreadsheet from taking a text for a formula.
    const cellOf = (text) => `"${/^'*[=+\-@](?![\d.,]+$)/.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
    const rows = nodes.map((node) => [nameOf(node), ...columns.map((column) => node[column] ?? "")].map(cellOf));

    return [["name", ...columns], ...rows].map((row) => `${row.join(",")}\n`).join("");
}

// One request reads the nodes that have the same type and sub-device.
async function readNodes(device, nodes) {
    const groups = new Map();

    for (const node of nodes) {
        const key = JSON.stringify(["type", "sub_device"].filter((name) => node[name]).map((name) => [name, node[name]]));

        groups.set(key, [...groups.get(key) ?? [], node]);
    }
    for (const [key, group] of groups) {
        const readings = await get(`${pathOf(device)}/read`, [...JSON.parse(key), ...group.map((node) => ["address", node.address])]);

        for (const node of group) node.reading = readings.find((reading) => reading.name === node.address);
    }
}

function browserCard(device) {
    const chosen = new Set();
    const tree = h("div.address-tree");
    const live = h("div");
    const download = h("button", { type: "button", disabled: true, onclick: () => save(csvOf([...chosen]), `${device}.csv`) }, "Download as tags_file");
    const add = h("button.main", { type: "button", disabled: true }, "Add as tags");
    const said = h("span.done", { role: "status" });

    function showChosen() {
        add.disabled = download.disabled = chosen.size === 0;
        update(live, table([
            ["Chosen", (node) => node.path], ["Address", (node) => node.address],
            ["Live value", (node) => node.reading && shownValue(node.reading)], ["Quality", (node) => node.reading && judged(node.reading.quality, node.reading.reason)],
        ], [...chosen].slice(-LIVE_NODES), "Tick variables to see their live values."), chosen.size > LIVE_NODES && h("p", {}, `${number(chosen.size)} are chosen; the last ${LIVE_NODES} are shown.`));
    }

    function checkBox(node) {
        const onchange = (event) => {
            chosen[event.target.checked ? "add" : "delete"](node);
            showChosen();
        };

        return h("label", {}, h("input", { type: "checkbox", onchange }), ` ${node.name} `, node.data_type && pill(node.data_type));
    }

    function nodeElement(node) {
        const own = node.kind === "variable" ? checkBox(node) : node.kind === "method" ? h("div", {}, `${node.name} `, pill("method")) : h("div", {}, node.name);
        const children = h("div");

        if (!node.has_children) return own;
        const ontoggle = (event) => event.target.open && !children.querySelector(":scope > :not(.problem)") && fill(children, node);
        const folder = h("details", { ontoggle }, h("summary", {}, node.kind === "variable" ? `Members of ${node.name}` : node.name), children);

        return node.kind === "variable" ? [own, folder] : folder;
    }

    async function fill(place, parent) {
        try {
            const nodes = await get(`${pathOf(device)}/browse`, parent && { address: parent.address });

            place.replaceChildren(...nodes.flatMap((node) => nodeElement({ ...node, path: parent ? `${parent.path}.${node.name}` : node.name })));
            const boxes = [...place.querySelectorAll(":scope > label > input")];
            const onclick = () => boxes.forEach((box) => box.checked || box.click());

            if (boxes.length > 1) place.prepend(h("div", {}, h("button", { type: "button", onclick }, "Tick all")));
            if (!nodes.length) place.append(h("p.empty", {}, "Nothing here."));
        } catch (error) {
            place.replaceChildren(problem(error));
        }
    }

    const browse = h("button", { type: "button", onclick: () => { chosen.clear(); showChosen(); fill(tree); } }, "Browse");
    const place = card("Addresses in the device", h("div.bar.middle", {}, browse, !lockWithin(`devices.${device}`) && add, download, said), tree, live);

    add.addEventListener("click", act(place, async () => {
        said.textContent = `New tags: ${await addTags(device, [...chosen])}.`;
        for (const box of tree.querySelectorAll("input:checked")) box.checked = false;
        chosen.clear();
        showChosen();
    }));
    return { place, start: () => poll(place, EVERY_MS, async () => {
        await readNodes(device, [...chosen].slice(-LIVE_NODES));
        showChosen();
    }) };
}

// ---- one device ----

function shownFact(value) {
    if (Array.isArray(value)) return value.map(shownFact).join("; ");
    return typeof value === "object" ? Object.entries(value).map(([key, part]) => `${key.replaceAll("_", " ")}: ${part}`).join(", ") : String(value);
}

function factsCard(place, device) {
    const fingerprint = /\b[0-9a-f]{64}\b/.exec(device.detail ?? "")?.[0] ?? "";
    const trust = () => api("POST", `${pathOf(device.name)}/trust`, { fingerprint });

    return card("", facts([
        ["State", [statePill(device.verdict), " ", reasonOf(device.verdict)]], ["Since", device.since_ms ? when(device.since_ms) : null], ["Cause", device.detail ? inControlWords(device.detail) : null],
        ["Wrong setting", device.problem ?? null],
        ["Node", device.node ?? null], ["Driver", device.driver], ["Endpoint", device.endpoint], ["Topic", device.topic],
        ["Gaps", number(device.gaps)], ["Missed periods", number(device.missed_periods)], ["Refused messages", number(device.refused)],
        ...Object.entries(device.facts).map(([name, value]) =>
            [FACT_TITLES[name] ?? labelOf(name), name.startsWith("certificate_end") ? when(value) : shownFact(value)]),
    ]), device.can_trust && device.reason === "certificate_untrusted" &&
        button(place, "Trust this certificate", trust, { sure: `Have you compared the certificate with the one in the device? ${fingerprint}` }));
}

function tagTable(tags, search) {
    const found = tags.filter((tag) => `${tag.name} ${tag.address} ${tag.description ?? ""}`.toLowerCase().includes(search.toLowerCase()));

    return [table([
        ["Tag", (tag) => h("span", { title: tag.description }, tag.name)], ["Value", shownValue], ["Quality", (tag) => judged(tag.quality, tag.reason)],
        ["Source time", (tag) => tag.ts && when(tag.ts)], ["Address", (tag) => tag.address],
        ["Period", (tag) => `${number(tag.revised_period_ms ?? tag.period_ms)}\u00a0ms`, "number"], ["Writable", (tag) => tag.writable ? "yes" : "no"],
    ], found.sort((a, b) => (b.quality === "bad") - (a.quality === "bad")).slice(0, SHOWN_TAGS), tags.length ? "No tag matches." : "The device has no tags yet."),
    found.length > SHOWN_TAGS && h("p", {}, `${SHOWN_TAGS} of ${number(found.length)} tags are shown.`)];
}

// A device of the configuration file can be changed and removed only there.
function deviceButtons(place, name) {
    return lockNotice(lockWithin(`devices.${name}`)) || h("div.bar", {}, createLink(`devices/${encodeURIComponent(name)}/edit`, "Edit device"), button(place, "Remove device", async () => {
        await api("POST", `/configs_reset/devices?conf_path=${encodeURIComponent(name)}`);
        if ((await get("/devices")).some((device) => device.name === name)) throw new Error(`${name} comes from a bundle or from base.hocon. Remove it there.`);
        goTo("devices");
    }, { kind: "danger", sure: `Stop reading ${name}, and delete its settings?` }));
}

async function showDevice(place, name) {
    const [head, tags] = [h("div"), h("div")];
    const search = h("input", { type: "search" });
    const writing = h("div");
    let browser;
    let writable = "";

    await loadLocks();
    place.append(crumbs("devices", "Devices", name), deviceButtons(place, name), head, card("Tags", h("div.bar", {}, field("Search", search)), tags), writing);
    if (mayChange() && !lockWithin(`devices.${name}`)) place.append(uploadCard(name));
    return poll(place, EVERY_MS, async () => {
        const [device] = await withVerdicts("device", Promise.all([get(pathOf(name))]));

        update(head, factsCard(place, device));
        update(tags, tagTable(device.tags, search.value));
        const names = device.tags.filter((tag) => tag.writable).map((tag) => tag.name).join("/");

        if (mayChange() && names !== writable) writing.replaceChildren(names && await writeCard(device));
        writable = names;
        if (browser || !device.can_browse || !mayChange()) return;
        browser = browserCard(name);
        place.append(browser.place);
        browser.start();
    });
}

function show(place, [name, part]) {
    const list = h("div");

    if (name === "") return showNewDevice(place);
    if (part === "edit") return showEditDevice(place, name);
    if (name) return showDevice(place, name);
    place.append(h("div.bar", {}, createLink("devices/", "Add device")), list, mayChange() ? importCard() : "");
    return poll(place, 2 * EVERY_MS, async () => update(list, deviceTable(await withVerdicts("device", get("/devices")))));
}

export default { devices: show };
