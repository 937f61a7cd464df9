// dead-letters.js - the dead letters of an action, or of "rule:NAME": the oldest as a card, and all with search, paging and a download.
import { api, get, saveBlob, send } from "../api.js";
import { act, button, card, crumbs, h, number, searchForm, table, when } from "../dom.js";
import { ROWS_PER_PAGE, isFound, searchField } from "../lists.js";
import { pages } from "./clients.js";

const IN_CARD = 20;
const PER_REQUEST = 1000;
const FILE_BYTES_MAX = 200e6;

const pathOf = (id) => `/actions/${encodeURIComponent(id)}/failed`;
const isOfRule = (id) => id.startsWith("rule:");
const listPage = (id) => isOfRule(id) ? `rules/${encodeURIComponent(id.slice("rule:".length))}/dead-letters` : `connectors/actions/${encodeURIComponent(id)}/dead-letters`;

// An integer beyond 53 bits keeps its digits.
const exactly = (_, value, { source } = {}) => typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER && JSON.rawJSON ? JSON.rawJSON(source) : value;

async function readLetters(id, query) {
    const answer = await send("GET", `${pathOf(id)}?${new URLSearchParams(query)}`);

    return answer.ok ? JSON.parse(await answer.text(), exactly).data : (await get(pathOf(id), query)).data;    // get() explains the failure
}

// Those that have the words of `search`, node by node, the oldest first. Each node numbers its own. Ends when the page is left.
async function* foundLetters(id, search) {
    const { hash } = location;
    const nodes = new Set((await readLetters(id, { limit: 1 })).map((letter) => letter.node));

    for (const node of [...nodes].sort()) {
        for (let after = 0, some; (some = await readLetters(id, { limit: PER_REQUEST, node, after })).length > 0; after = some.at(-1).id) {
            if (location.hash !== hash) throw new Error("The page was left.");
            yield* some.filter((letter) => isFound(search, `${letter.reason} ${JSON.stringify(letter.record)}`));
        }
    }
}

// One JSON object on each line.
async function download(id, search) {
    const lines = [];
    let bytes = 0;

    for await (const letter of foundLetters(id, search)) {
        lines.push(`${JSON.stringify(letter)}\n`);
        if ((bytes += lines.at(-1).length) > FILE_BYTES_MAX) throw new Error(`The file would have more than ${FILE_BYTES_MAX / 1e6} MB. Search for fewer dead letters.`);
    }
    saveBlob(new Blob(lines, { type: "application/x-ndjson" }), `dead-letters-${id.replace(":", "-")}.jsonl`);
}

function letterTable(place, id, letters, nothing) {
    const one = (letter) => `?${new URLSearchParams({ node: letter.node, id: letter.id })}`;

    return table([
        ["Last attempt", (l) => when(l.last_at)], ["Attempts", (l) => number(l.attempts), "number"], ["Reason", (l) => l.reason],
        ["Record", (l) => h("details", {}, h("summary", {}, "Show"), h("pre", {}, JSON.stringify(l.record, null, 2)))],
        ["", (l) => [button(place, "Retry", () => api("POST", `${pathOf(id)}/retry${one(l)}`)), " ",
            button(place, "Purge", () => api("DELETE", pathOf(id) + one(l)), { kind: "danger", sure: "Delete this dead letter?" })]],
    ], letters, nothing);
}

// `count` is that of all nodes.
export async function deadLetters(place, id, count) {
    const letters = await readLetters(id, { limit: IN_CARD });
    const all = number(Math.max(count, letters.length));

    return card("Dead letters", letters.length > 0 && [h("div.bar.middle", {}, button(place, "Retry all", () => api("POST", `${pathOf(id)}/retry`)),
        button(place, "Purge all", () => api("DELETE", pathOf(id)), { kind: "danger", sure: `Delete all dead letters of this ${isOfRule(id) ? "rule" : "action"}? There are ${all} now.` }),
        h("a", { href: `#/${listPage(id)}` }, `Search or download all ${all}`)),
    h("p", {}, h("small", {}, isOfRule(id) ? "Save the corrected rule first. Retry runs only this rule, and a message for which it fails again returns here."
        : "Retry queues a record anew. If it is refused again, it returns here, and its attempts count from that retry."))],
    letterTable(place, id, letters, "There are no dead letters now. A record that is retried and refused again returns here."));
}

// The API cannot search, so this reads as far as the page that is asked for.
export async function showDeadLetters(place, id, query) {
    const page = Math.max(1, Math.trunc(query.page) || 1);
    const shown = [];
    let count = 0;

    for await (const letter of foundLetters(id, query.search)) {
        if (++count > page * ROWS_PER_PAGE) break;
        if (count > (page - 1) * ROWS_PER_PAGE) shown.push(letter);
    }
    const hasnext = count > page * ROWS_PER_PAGE;
    const form = searchForm(listPage(id), searchField("Words of the reason or record", query));

    form.append(h("button", { type: "button", onclick: act(place, () => download(id, query.search)) }, query.search ? "Download those found" : "Download all"));
    place.append(crumbs(listPage(id).replace(/\/dead-letters$/, ""), id, "Dead letters"), form,
        card("", letterTable(place, id, shown, "No dead letters were found."), pages(listPage(id), query, { page, hasnext, count: hasnext ? undefined : count })));
}
