// explorer.js - the live tree of published topics, with a plot of a numeric field. The broker records only while this page asks.
import { get } from "../api.js";
import { chart } from "../chart.js";
import { card, duration, facts, field, goTo, h, number, payloadText, pill, poll, update, values } from "../dom.js";
import { perSecond } from "../rates.js";

const EVERY_MS = 1000;
const RATE_WINDOW_MS = 10000;
const PLOT_POINTS = 6000;
const RETAINED_LISTED = 3000;
const KEPT_PLOTS = 3;    // each takes a request
const BOOKKEEPING = /(^|\.)(v|version|id|boot|seq|t|ts|time|timestamp|received)$/;    // fields that are not plotted first
const UNFOLDED_TOPICS = 20;    // branches that appear after so many topics start folded

// [path, number] for each number in a JSON payload, or in a payload that is a number.
function numericFields(text) {
    const walk = (value, path) => typeof value === "number" ? [[path || "(payload)", value]]
        : typeof value === "object" && value !== null ? Object.entries(value).flatMap(([key, item]) => walk(item, path ? `${path}.${key}` : key)) : [];

    try {
        return walk(JSON.parse(text), "");
    } catch {
        return [];
    }
}

// JSON on several lines. Its tokens stay as they are, because JSON.parse() would round large integers.
function indented(text) {
    let depth = 0;
    const line = (change) => `\n${"  ".repeat(depth += change)}`;

    try {
        JSON.parse(text);
    } catch {
        return text;
    }
    return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
        if (token === "{" || token === "[") return token + line(1);
        if (token === "}" || token === "]") return line(-1) + token;
        return token === "," ? `,${line(0)}` : token === ":" ? ": " : token.trim();
    });
}

// Rows stay in the page once they are made, so that folds and the focus survive each update.
function topicTree(onSelect) {
    const root = h("div.tree");
    const branches = new Map();
    const rows = new Map();

    function insertSorted(parent, element, name) {
        element.dataset.level = name;
        parent.insertBefore(element, [...parent.children].find((other) => other.dataset.level > name) ?? null);
    }

    function branchOf(levels) {
        const key = levels.join("/");

        if (levels.length === 0) return root;
        if (!branches.has(key)) {
            branches.set(key, h("details.level", { open: rows.size < UNFOLDED_TOPICS }, h("summary", {}, h("code", {}, levels.at(-1) || "(empty)"), " ", h("small.count"))));
            insertSorted(branchOf(levels.slice(0, -1)), branches.get(key), levels.at(-1));
        }
        return branches.get(key);
    }

    function countTopicIn(branch) {
        branch.dataset.topics = Number(branch.dataset.topics ?? 0) + 1;
        branch.querySelector(".count").textContent = branch.dataset.topics === "1" ? "1 topic" : `${branch.dataset.topics} topics`;
    }

    function rowOf(topic) {
        if (!rows.has(topic)) {
            const levels = topic.split("/");
            const parts = { value: h("span.value.mono"), flag: h("span"), rate: h("small") };
            const element = h("button.topic", { type: "button", title: topic, onclick: () => onSelect(topic) }, h("code", {}, levels.at(-1) || "(empty)"), Object.values(parts));

            insertSorted(branchOf(levels.slice(0, -1)), element, levels.at(-1));
            rows.set(topic, { element, ...parts, counts: [] });
            for (let depth = 1; depth < levels.length; depth++) countTopicIn(branchOf(levels.slice(0, depth)));
        }
        return rows.get(topic);
    }

    return {
        element: root,
        size: () => rows.size,
        markRetained: (topic) => update(rowOf(topic).flag, pill("retained")),
        show(message, now) {
            const row = rowOf(message.topic);

            row.counts = [...row.counts.filter(([time, count]) => now - time <= RATE_WINDOW_MS && count <= message.count), [now, message.count]];
            const [since, before] = row.counts[0];

            row.value.textContent = payloadText(message.payload, message.payload_bytes);
            row.rate.textContent = now > since && message.count > before ? perSecond((message.count - before) * 1000 / (now - since)) : "";
            if (message.retain) update(row.flag, message.payload_bytes > 0 ? pill("retained") : "");
        },
        search(text) {
            for (const [topic, row] of rows) row.element.hidden = !`${topic} ${row.value.textContent}`.toLowerCase().includes(text.toLowerCase());
            for (const branch of branches.values()) {
                branch.hidden = Boolean(text) && !branch.querySelector("button:not([hidden])");
                if (text) branch.open = true;
            }
        },
    };
}

// The numbers in a topic's payloads, with a sample for each message. The broker keeps the recent ones between two polls.
function recording(topic) {
    let samples = [];    // [time, numbers by field, how many messages before it were missed]
    let lastCount;

    return {
        topic,
        names: () => [...samples.at(-1)?.[1].keys() ?? []],
        add(message) {
            if (message.count === lastCount) return;
            const arrived = message.count > lastCount ? message.count - lastCount : 1;
            const fresh = [...(message.recent ?? []).sort((a, b) => b.age_ms - a.age_ms).slice(-arrived, -1), message];
            const now = Date.now();

            lastCount = message.count;
            samples = [...samples, ...fresh.map((m, i) => [now - m.age_ms, new Map(numericFields(payloadText(m.payload, m.payload_bytes))), i === 0 ? arrived - fresh.length : 0])].slice(-PLOT_POINTS);
        },
        draw(plot, name) {
            const missed = samples.reduce((sum, [, , count]) => sum + count, 0);

            plot.show(samples.map(([time, fields]) => [time, fields.get(name)]), Math.max(30000, (samples.at(-1)?.[0] ?? 0) - (samples[0]?.[0] ?? 0)),
                missed ? `(${number(missed)} messages are not plotted)` : "");
        },
    };
}

// Plots that stay while other topics are selected.
function keptPlots() {
    let plots = [];
    const element = h("div.charts.kept");

    function remove(kept) {
        plots = plots.filter((other) => other !== kept);
        kept.plot.remove();
    }

    return {
        element,
        recordings: () => plots.map((kept) => kept.recorded),
        draw: () => plots.forEach((kept) => kept.recorded.draw(kept.plot, kept.name)),
        add(recorded, name) {
            const kept = { recorded, name, plot: chart(`${recorded.topic}: ${name}`, [name], "", { fromZero: false }) };

            if (plots.some((other) => other.recorded.topic === recorded.topic && other.name === name)) return;
            if (plots.length === KEPT_PLOTS) remove(plots[0]);
            plots.push(kept);
            kept.plot.append(h("div.bar.submit", {}, h("button", { type: "button", onclick: () => remove(kept) }, "Remove plot")));
            element.append(kept.plot);
            recorded.draw(kept.plot, name);
        },
    };
}

// The selected topic. keep(name) is called for a field whose plot is to stay.
function topicDetail(recorded, filter, keep) {
    let plot;
    const about = h("div");
    const payload = h("pre");
    const cutNote = h("p", { hidden: true }, "Only the start is shown. ", filter !== recorded.topic &&
        h("a", { href: `#/explorer?${new URLSearchParams({ topic: recorded.topic })}` }, "Watch only this topic to see up to 256 kB of its next message."));
    const select = h("select");
    const chooser = h("div.bar.submit", { hidden: true }, field("Plot field", select),
        h("button", { type: "button", onclick: () => keep(select.value) }, "Keep plot"));
    const plotHolder = h("div");

    function choose() {
        plot = chart(select.value, [select.value], "", { fromZero: false });
        plotHolder.replaceChildren(plot);
        recorded.draw(plot, select.value);
    }

    select.addEventListener("change", choose);
    return {
        recorded,
        element: h("div", {}, card(recorded.topic, about, chooser), plotHolder, card("Payload", cutNote, payload)),
        show(message) {
            update(about, facts([["Publisher", message.clientid || undefined], ["QoS", message.qos], ["Retained", message.retain ? "yes" : "no"],
                ["Size", `${number(message.payload_bytes)} bytes`], ["Age", duration(message.age_ms)], ["Messages seen", number(message.count)]]));
            update(payload, indented(payloadText(message.payload, message.payload_bytes)));
            cutNote.hidden = atob(message.payload).length >= message.payload_bytes;
            recorded.add(message);
            for (const name of recorded.names())
                if (select.length < 200 && ![...select.options].some((option) => option.value === name)) select.append(h("option", { value: name }, name));
            chooser.hidden = select.length === 0;
            if (plot) recorded.draw(plot, select.value);
            else if (select.length > 0) {
                select.selectedIndex = Math.max(0, [...select.options].findIndex((option) => !BOOKKEEPING.test(option.value)));
                choose();
            }
        },
    };
}

async function retainedMessage(topic) {
    const { payload = "", qos, from_clientid: clientid, publish_at: time } = await get(`/mqtt/retainer/message/${encodeURIComponent(topic)}`);

    return { topic, payload, qos, clientid, retain: true, count: 0, payload_bytes: atob(payload).length, age_ms: Math.max(0, Date.now() - new Date(time)) };
}

async function show(place, _, { topic: filter = "#" }) {
    let detail;
    const side = h("div", {}, card("", h("p.empty", {}, "Select a topic to see its payload and to plot a value.")));
    const note = h("p");
    const search = h("input", { type: "search", oninput: () => tree.search(search.value) });
    const form = h("form.bar", { onsubmit: (event) => { event.preventDefault(); goTo(`explorer?${new URLSearchParams(values(form))}`); } },
        field("Topic filter", h("input", { name: "topic", value: filter })), h("button", {}, "Watch"), field("Search", search));
    const retained = new Set();
    const kept = keptPlots();
    const tree = topicTree((topic) => {
        const recorded = kept.recordings().find((other) => other.topic === topic) ?? recording(topic);

        detail = topicDetail(recorded, filter, (name) => kept.add(recorded, name));
        side.replaceChildren(detail.element);
        side.scrollIntoView({ block: "nearest" });
    });

    place.append(form, kept.element, h("div.columns", {}, card("", note, tree.element), side));
    const listed = await get("/mqtt/retainer/messages", { topic: filter, limit: RETAINED_LISTED });

    if (listed.meta.hasnext) note.after(h("p", {}, `Only ${number(listed.data.length)} retained topics are listed and searched. Narrow the topic filter.`));
    for (const { topic } of listed.data) {
        retained.add(topic);
        tree.markRetained(topic);
    }
    return poll(place, EVERY_MS, async () => {
        const selected = detail;
        const topic = selected?.recorded.topic;
        const { data, partial } = await get("/topic_explorer", { topic: filter, ...selected && { detail: topic } });
        const now = Date.now();
        let current = data.find((message) => message.topic === topic);

        data.forEach((message) => tree.show(message, now));
        if (!current && retained.delete(topic)) {
            current = await retainedMessage(topic);
            tree.show(current, now);
            retained.add(topic);
        }
        if (current) selected.show(current);
        for (const recorded of new Set(kept.recordings().filter((other) => other !== selected?.recorded))) {
            const whole = (await get("/topic_explorer", { topic: filter, detail: recorded.topic })).data.find((message) => message.topic === recorded.topic);

            if (whole) recorded.add(whole);
        }
        kept.draw();
        if (search.value) tree.search(search.value);
        note.textContent = partial ? "Not all topics are shown: the limit is 2,000 topics of up to 512 bytes. Narrow the topic filter."
            : tree.size() ? `Topics: ${number(tree.size())}` : `Waiting for messages on ${filter} …`;
    });
}

export default { explorer: show };
