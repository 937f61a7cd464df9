// parts.js - the records of one part from all stations and sites, and each station's last parts. They come from the stream _parts.
import { get, saveBlob } from "../api.js";
import { act, card, choice, crumbs, field, h, number, pill, searchForm, table, when } from "../dom.js";
import { csvFile, curvePlot, isCurve, messageReader, timeOf } from "./stream-messages.js";

const STREAM = "/stream/_parts";
const PERIODS_MS = { "10 minutes": 600e3, "1 hour": 3600e3, "8 hours": 8 * 3600e3, "1 day": 24 * 3600e3 };
const MESSAGES_MAX = 20000;
const BYTES_MAX = 30e6;
const RECORDS_SHOWN = 100;
const LAST_SHOWN = 5;
const CURVE_STREAMS_MAX = 20;
const COLOURS = { good: "good", uncertain: "warn", bad: "bad" };

const words = (reason) => reason && String(reason).replaceAll("_", " ");
const quality = (word, reason) => [pill(String(word ?? "unknown"), COLOURS[word]), reason && [" ", words(reason)]];
const partLink = (m) => h("a", { href: `#/parts?${new URLSearchParams({ serial: m.key })}` }, m.key);

async function readMessages(path, query) {
    const reader = messageReader(path, query);

    await reader.read((count, bytes) => count >= MESSAGES_MAX || bytes >= BYTES_MAX);
    return reader;
}

// The routes of streams answer 503 while streams are off and there is no _parts.
const isAbsent = (error) => error.status === 404 || (error.status === 503 && error.message.includes("streams.enable"));

// The oldest first, and a repeated record once. The stream exists from the first device with a record on.
async function readRecords(query) {
    const { messages, hasMore } = await readMessages(STREAM, query).catch((error) => {
        if (!isAbsent(error)) throw error;
        return { messages: [] };
    });
    const byId = new Map(messages.map((m, i) => [`${m.topic}\n${m.value?.id ?? i}`, { ...m, record: m.value ?? {} }]));

    return { records: [...byId.values()].sort((a, b) => new Date(timeOf(a)) - new Date(timeOf(b))), hasMore };
}

// ---- one part ----

const curvesOf = (m) => [...m.fields].filter(([, value]) => isCurve(value)).map(([name]) => curvePlot(m, name));
const shownValue = (value) => Array.isArray(value) ? `${number(value.length)} values` : typeof value === "object" ? value && JSON.stringify(value) : String(value);

function recordCard(m) {
    const { values = {}, units = {}, reasons = {}, reason, quality: word } = m.record;

    return card(m.topic, h("p", {}, `${when(timeOf(m))} `, quality(word, reason)), table([
        ["Tag", ([name]) => name], ["Value", ([, value]) => shownValue(value)], ["Unit", ([name]) => Object.hasOwn(units, name) ? units[name] : undefined],
        ["Quality", ([name, value]) => Object.hasOwn(reasons, name) ? quality(value === null ? "bad" : "uncertain", reasons[name]) : quality(reason ? "uncertain" : "good")],
    ], Object.entries(values), "The record has no values."), h("div.charts", {}, curvesOf(m)));
}

// A rule or a client may keep a part's curves in a stream of its own, with the serial number as the key.
async function readCurves(serial) {
    const { data } = await get("/streams", { limit: 1000 }).catch((error) => {
        if (!isAbsent(error)) throw error;
        return { data: [] };
    });
    const keyed = data.filter((stream) => stream.name !== "_parts" && stream.key_expression?.includes("payload")).slice(0, CURVE_STREAMS_MAX);
    const readers = await Promise.all(keyed.map((stream) => readMessages(`/stream/${encodeURIComponent(stream.name)}`, { key: serial })));

    return readers.flatMap((reader) => reader.messages).filter((m) => [...m.fields.values()].some(isCurve));
}

async function showPart(place, serial) {
    const [{ records, hasMore }, curves] = await Promise.all([readRecords({ key: serial }), readCurves(serial)]);
    const download = h("button", { type: "button", onclick: act(place, () => saveBlob(csvFile([...records, ...curves]), `part-${serial}.csv`)) }, "Download CSV");
    const count = (n, noun) => `${number(n)} ${noun}${n === 1 ? "" : "s"}`;

    if (records.length + curves.length === 0) {
        const { oldest_at: oldest } = await get(`${STREAM}/metrics`).catch(() => ({}));

        place.append(card("", h("p.empty", {}, `There is no record of the part ${serial}.`, oldest && ` Records are kept from ${when(oldest)} on.`)));
        return;
    }
    place.append(h("div", {}, h("div.bar.middle", {}, h("span.grow", {}, `${count(records.length, "record")} from ${count(new Set(records.map((m) => m.topic)).size, "station")}.`,
        (hasMore || records.length > RECORDS_SHOWN) && ` The first ${RECORDS_SHOWN} are shown.`), download),
    records.slice(0, RECORDS_SHOWN).map(recordCard), h("div.charts", {}, curves.slice(-RECORDS_SHOWN).map(curvesOf))));
}

// ---- the stations ----

async function showStations(place, period) {
    const { records, hasMore } = await readRecords({ start: Date.now() - PERIODS_MS[period] });
    const marked = (count, kind, isAtLeast) => count > 0 || isAtLeast ? pill(isAtLeast ? (count ? `at least ${number(count)}` : "unknown") : number(count), kind) : "0";
    const withQuality = (word, kind) => ([, all]) => marked(all.filter((m) => m.record.quality === word).length, kind);
    const missed = ([, all]) => marked(all.reduce((sum, m) => sum + (Number(m.record.missed) || 0), 0), "bad", all.some((m) => m.record.gap));

    place.append(card("Stations", hasMore && h("p.doubt", {}, `Only the oldest ${number(records.length)} records of this period were read. Choose a shorter one.`), table([
        ["Station", ([topic]) => topic], ["Parts", ([, all]) => number(all.length), "number"], ["Uncertain", withQuality("uncertain", "warn"), "number"],
        ["Bad", withQuality("bad", "bad"), "number"], ["Missed", missed, "number"],
        ["Last parts", ([, all]) => all.slice(-LAST_SHOWN).reverse().map((m) => h("div", {}, partLink(m), " ", h("small", {}, when(timeOf(m))), " ", m.record.quality !== "good" && quality(m.record.quality)))],
    ], [...Map.groupBy(records, (m) => m.topic)].sort(([a], [b]) => a.localeCompare(b)), "No device has sent the record of a part in this period.")));
}

async function show(place, _, query) {
    const serial = query.serial?.trim();
    const period = Object.hasOwn(PERIODS_MS, query.period) ? query.period : "1 hour";

    if (serial) place.append(crumbs("parts", "Stations", serial));
    place.append(searchForm("parts", field("Serial number", h("input", { name: "serial", type: "search", value: serial })), !serial && field("Stations in the last", choice("period", Object.keys(PERIODS_MS), period))));
    if (!serial) return showStations(place, period);
    await showPart(place, serial);
    return () => {};    // drawing it again would reset its plots
}

export default { parts: show };
