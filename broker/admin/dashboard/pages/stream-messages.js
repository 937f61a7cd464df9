// stream-messages.js - the messages of a stream by topic, key and time range: as a table, a plot and a CSV file.
import { get, saveBlob } from "../api.js";
import { chart } from "../chart.js";
import { act, card, choice, field, h, number, payloadText, problem, searchForm, table, when } from "../dom.js";

const PAGE_MESSAGES = 1000;
const PAGE_BYTES = 8e6;
const DEPTH_MAX = 8;
const COLUMNS_MAX = 1024;    // publishers choose the names of fields
const CSV_BYTES_MAX = 200e6;

const shortened = (text) => (text.length > 200 ? `${text.slice(0, 200)}…` : text);
const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

// The record of a part has its own time.
export const timeOf = (m) => m.made_at ?? m.stored_at;
const areParts = (messages) => messages.some((m) => m.made_at);

export const messageTable = (rows, nothing, ...moreColumns) => table([
    [areParts(rows) ? "Made" : "Stored", (m) => when(timeOf(m))], ["Topic", (m) => m.topic], ["Key", (m) => m.key ?? ""],
    ["Payload", (m) => h("code", {}, shortened(payloadText(m.payload, m.payload_bytes)))], ...moreColumns,
], rows, nothing);

// ---- the fields of a payload ----

// An integer beyond 53 bits keeps its digits.
const exactly = (_, value, { source } = {}) => (typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER && /^-?\d+$/.test(source) ? source : value);

function payloadValue(m) {
    let text = `base64:${m.payload}`;

    try {
        text = new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(atob(m.payload), (c) => c.charCodeAt(0)));
        return JSON.parse(text, exactly);
    } catch {
        return text;
    }
}

function* leaves(value, name, depth = 0) {
    if (!isObject(value) || depth === DEPTH_MAX) yield [name, value];
    else for (const [key, member] of Object.entries(value)) yield* leaves(member, /[.[]/.test(key) ? `${name}[${JSON.stringify(key)}]` : `${name}.${key}`, depth + 1);
}

// A map from names such as payload.torque to a value or a list. A list of objects gives one list for each of their members.
function fieldsOf(payload) {
    const fields = new Map();

    for (const [name, value] of leaves(payload, "payload")) {
        if (!Array.isArray(value)) fields.set(name, value);
        else value.forEach((item, i) => {
            for (const [itemName, member] of leaves(item, name)) fields.set(itemName, fields.get(itemName) ?? []).get(itemName)[i] = member;
        });
    }
    return fields;
}

// ---- CSV ----

// An apostrophe keeps a spreadsheet from taking text for a formula.
function csvCell(value) {
    if (value == null || typeof value === "number" || typeof value === "boolean") return value ?? "";
    const text = typeof value === "string" ? value : JSON.stringify(value);

    return `"${/^[' ]*[=+\-@\t\r\n]/.test(text) ? "'" : ""}${text.replaceAll('"', '""')}"`;
}

// A message with lists has one row for each position in them.
export function csvFile(messages) {
    const names = [...new Set(messages.flatMap((m) => [...m.fields.keys()]))];
    const lines = [];
    let bytes = 0;

    function addLine(cells) {
        lines.push(`${cells.map(csvCell).join(",")}\r\n`);
        bytes += lines.at(-1).length;
        requireCsvSize(bytes);
    }

    if (names.length > COLUMNS_MAX) throw new Error(`The messages have more than ${COLUMNS_MAX} different fields. Choose fewer topics.`);
    addLine([areParts(messages) ? "made_at" : "stored_at", "topic", "key", "position", ...names]);
    for (const m of messages) {
        const cells = names.map((name) => m.fields.get(name));
        const longest = Math.max(0, ...cells.filter(Array.isArray).map((list) => list.length));

        for (let i = 0; i < Math.max(longest, 1); i++) addLine([timeOf(m), m.topic, m.key, longest ? i + 1 : null, ...cells.map((cell) => (Array.isArray(cell) ? cell[i] : cell))]);
    }
    return new Blob(["\ufeff", lines.join("")], { type: "text/csv" });
}

function requireCsvSize(bytes) {
    if (bytes > CSV_BYTES_MAX) throw new Error(`The file would have more than ${CSV_BYTES_MAX / 1e6} MB. Choose a shorter time range.`);
}

// ---- the plot ----

// Some devices send their numbers as text.
const numberIn = (value) => typeof value === "string" && /^\s*[-+]?\d+(\.\d+)?(e[-+]?\d+)?\s*$/i.test(value) ? Number(value) : value;
const isNumber = (value) => Number.isFinite(numberIn(value));

export const isCurve = (value) => Array.isArray(value) && value.some(isNumber);

// Lists come first.
function plottableNames(messages) {
    const namesWhere = (test) => messages.flatMap((m) => [...m.fields].filter(([, value]) => test(value)).map(([name]) => name));

    return [...new Set([...namesWhere(isCurve), ...namesWhere(Number.isFinite), ...namesWhere(isNumber)])].slice(0, COLUMNS_MAX);
}

// Measured values keep all their digits.
const MEASURED = { fromZero: false, format: String };

export function curvePlot(m, name) {
    const list = m.fields.get(name);
    const reasons = m.fields.get("payload.incomplete");
    const title = [m.topic, m.key && `key ${m.key}`, when(timeOf(m)), Array.isArray(reasons) && `incomplete: ${reasons.join(", ")}`];
    const plot = chart(title.filter(Boolean).join(", "), [name], "", { ...MEASURED, byPosition: true });

    plot.show(Array.from(list, (value, i) => [i + 1, numberIn(value)]), Math.max(list.length - 1, 1));
    return plot;
}

function timePlot(messages, name) {
    const points = messages.filter((m) => m.fields.has(name)).map((m) => [m.made_at ? Date.parse(m.made_at) : m.ts / 1000, numberIn(m.fields.get(name))]).sort(([a], [b]) => a - b);
    const plot = chart(areParts(messages) ? "By the time of the part" : "By the time of storing", [name], "", MEASURED);

    plot.show(points, Math.max(points.at(-1)[0] - points[0][0], 1));
    return plot;
}

// ---- the card ----

// read(isEnough) adds pages to `messages` until isEnough(count, bytes) holds for the added ones, or the user leaves.
export function messageReader(path, query) {
    const hash = location.hash;
    const filter = { limit: PAGE_MESSAGES, whole_payloads: true };
    const reader = { messages: [], hasMore: true };

    for (const name of ["topic", "key"].filter((n) => query[n])) filter[name] = name === "key" ? query.key.trim() : query[name];
    for (const name of ["start", "end"].filter((n) => query[n])) filter[name] = new Date(query[name]).toJSON() ?? query[name];
    reader.read = async (isEnough) => {
        for (let count = 0, bytes = 0; reader.hasMore && location.hash === hash && !isEnough(count, bytes);) {
            const { data, meta } = await get(`${path}/messages`, filter);

            reader.messages.push(...data.map((m) => [m, payloadValue(m)]).map(([m, value]) => ({ ...m, value, fields: fieldsOf(value) })));
            reader.hasMore = meta.hasnext;
            reader.oldestAt = meta.oldest_at;
            filter.cursor = meta.cursor;
            count += data.length;
            bytes += data.reduce((sum, m) => sum + m.payload_bytes, 0);
        }
    };
    return reader;
}

async function downloadCsv(path, name, query) {
    const reader = messageReader(path, query);

    await reader.read((_, bytes) => requireCsvSize(bytes));
    if (!reader.hasMore) saveBlob(csvFile(reader.messages), `${name}.csv`);
}

const lastPlotted = new Map();    // by stream, so that a new search keeps the plot

export function messagesCard(path, name, query) {
    const input = (label, key, more) => field(label, h("input", { name: key, value: query[key], ...more }));
    const verb = name === "_parts" ? "Made" : "Stored";
    const time = { type: "datetime-local", step: 1 };
    const results = h("div", {}, h("p.empty", {}, "Searching…"));
    const place = card("Messages", searchForm(`streams/${encodeURIComponent(name)}`,
        input("Topic or filter", "topic"), input("Key", "key"), input(`${verb} from`, "start", time), input(`${verb} before`, "end", time)), results);
    const reader = messageReader(path, query);
    let plotted = lastPlotted.get(name);

    // The newest curve is the default, because a rule sends a result again when it turns out to be incomplete.
    function draw(chosen) {
        const { messages, hasMore } = reader;
        const names = plottableNames(messages);

        if (!names.includes(plotted)) [plotted] = names;
        const curves = new Set(messages.filter((m) => isCurve(m.fields.get(plotted))));
        const select = choice("plot", names, plotted);
        const plotButton = (m) => (curves.has(m) ? h("button", { type: "button", onclick() { draw(m); place.scrollIntoView(); } }, "Plot") : "");

        select.addEventListener("change", () => { lastPlotted.set(name, plotted = select.value); draw(chosen); results.querySelector("select").focus(); });
        results.replaceChildren(h("div", {},
            messages.length > 0 && h("div.bar", {}, plotted && field("Plot", select),
                h("button", { type: "button", onclick: act(place, () => downloadCsv(path, name, query)) }, "Download CSV")),
            plotted && (curves.size ? curvePlot(curves.has(chosen) ? chosen : [...curves].at(-1), plotted) : timePlot(messages, plotted)),
            hasMore && h("p", {}, `These are the first ${number(messages.length)} messages. `, h("button", { type: "button", onclick: act(place, readMore) }, "Load more")),
            messageTable(messages, reader.oldestAt ? `No messages. The stream reaches back to what it stored at ${when(reader.oldestAt)}.` : "No messages.", ...(curves.size > 1 ? [["", plotButton]] : []))));
    }

    async function readMore() {
        await reader.read((count, bytes) => count >= PAGE_MESSAGES || bytes >= PAGE_BYTES);
        draw();
    }

    readMore().then(() => Object.keys(query).length > 0 && place.scrollIntoView()).catch((error) => results.replaceChildren(problem(error)));
    return place;
}
