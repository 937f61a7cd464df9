// lists.js - search and paging for a list that the API returns whole. Both are in the page's address, so a view can be sent to a colleague.
import { field, h, searchForm, table } from "./dom.js";
import { pages } from "./pages/clients.js";

export const ROWS_PER_PAGE = 50;

// Whether the text has every word of the search.
export const isFound = (search, text) => (search ?? "").toLowerCase().split(/\s+/).every((word) => text.toLowerCase().includes(word));

// The rows of the page that the query asks for, and the `meta` of pages().
export function pageOf(rows, query) {
    const last = Math.ceil(rows.length / ROWS_PER_PAGE);
    const page = Math.max(1, Math.min(Math.trunc(query.page) || 1, last));

    return { shown: rows.slice((page - 1) * ROWS_PER_PAGE, page * ROWS_PER_PAGE), meta: { page, count: rows.length, hasnext: page < last } };
}

export const searchField = (label, query) => field(label, h("input", { name: "search", type: "search", value: query.search }));

// A table on the page `path`. Once it has more than one page, it gets a search, with this `label`, in the textOf(row).
export function longTable(columns, rows, nothing, { path, query, label, textOf }) {
    const { shown, meta } = pageOf(rows.filter((row) => isFound(query.search, textOf(row))), query);
    const isLong = rows.length > ROWS_PER_PAGE || Boolean(query.search);

    return [isLong && searchForm(path, searchField(label, query)), table(columns, shown, query.search ? "Nothing was found." : nothing), isLong && pages(path, query, meta)];
}
