// lookup-tables.js - the tables that rules read with JOIN: their list, the form of a row, and the upload of a CSV file.
import { api, get, mayChange, takeImportWarnings } from "../api.js";
import { button, card, createLink, crumbs, destroyButton, field, goTo, h, isConfirmed, number, submit, table } from "../dom.js";
import { schemaForm } from "../form.js";
import { pages } from "./clients.js";

const SOURCES = { api: "upload", file: "configuration file", stream: "stream" };
const KINDS = { number: "number", boolean: "boolean", json: "raw", object: "raw" };

const pathOf = (name) => `/lookup_tables/${encodeURIComponent(name)}`;
const rowPath = (name, key) => `${pathOf(name)}/rows/${encodeURIComponent(key)}`;
const pageOf = (name) => `tables/${encodeURIComponent(name)}`;
const columnsOf = (rows) => [...new Set(rows.flatMap(Object.keys))];

// The server's comparison: "Max Temp" is max_temp.
const plain = (column) => column.toLowerCase().replace(/[ _-]/g, "");
const typeOf = (types, column) => Object.entries(types).find(([name]) => plain(name) === plain(column))?.[1];

// A field for each column. One of the type "any" goes by its cells in `rows`. Without `id`, the row is new.
async function editRow(place, { name, key, columns: types }, rows, id) {
    const value = id ? await get(rowPath(name, id)) : {};
    const typeOfCells = (column) => typeof [value, ...rows].map((row) => row[column]).find((cell) => cell != null);
    const kindOf = (column) => KINDS[(typeOf(types, column) ?? "any") === "any" ? typeOfCells(column) : typeOf(types, column)];
    const inRows = columnsOf([{ [key]: "" }, ...rows, value]);
    const columns = [...inRows, ...Object.keys(types).filter((column) => !inRows.some((other) => plain(other) === plain(column)))].filter((column) => !id || column !== key);

    async function save(row) {
        const isTaken = !id && await get(rowPath(name, row[key])).catch((error) => { if (error.status !== 404) throw error; });

        if (isTaken) throw new Error(`The table has a row ${row[key]} already. Edit that one.`);
        return api("PUT", rowPath(name, id || row[key]), row);
    }

    place.append(crumbs(pageOf(name), name, id || "New row"), schemaForm({
        schema: { properties: Object.fromEntries(columns.map((column) => [column, { title: column, "x-kind": kindOf(column), "x-required": column === key }])) },
        value, save, reload: id && (() => get(rowPath(name, id))), done: () => goTo(pageOf(name)),
    }));
}

async function one(place, [name, id], query) {
    const [{ data, meta }, all] = await Promise.all([get(`${pathOf(name)}/rows`, { limit: 50, ...query }), get("/lookup_tables")]);
    const it = all.find((other) => other.name === name);
    const cell = (value) => typeof value === "object" ? JSON.stringify(value) : String(value ?? "");
    const heading = (column) => typeOf(it.columns, column) ? `${column} (${typeOf(it.columns, column)})` : column;
    const isEditable = mayChange() && it.source === "api";
    const controls = (row) => [h("a", { href: `#/${pageOf(name)}/${encodeURIComponent(row[it.key])}` }, "Edit"), " ",
        button(place, "Delete", () => api("DELETE", rowPath(name, row[it.key])), { kind: "danger", sure: `Delete the row ${row[it.key]}?` })];

    if (id !== undefined) return editRow(place, it, data, id);
    place.append(h("div.bar.middle", {}, h("div.grow", {}, crumbs("tables", "Lookup tables", name)), isEditable ? createLink(`${pageOf(name)}/`, "Add row") : `Its rows come from the ${SOURCES[it.source]}.`), card("",
        table([...columnsOf(data).map((column) => [heading(column), (row) => cell(row[column])]), ...isEditable ? [["", controls]] : []], data, "The table has no rows."),
        pages(pageOf(name), query, meta)));
    return undefined;
}

async function list(place) {
    const form = h("form.bar", {}, field("Name", h("input", { name: "name", required: true, placeholder: "assets" })),
        field("CSV file", h("input", { name: "file", type: "file", required: true })),
        field("Key column", h("input", { name: "key_column", placeholder: "device" })),
        field("Columns with numbers", h("input", { name: "numbers", placeholder: "max_temp,cycle_s" })),
        field("Other types", h("input", { name: "columns", placeholder: "line:text,active:boolean" })), h("button.main", {}, "Upload"));

    submit(place, form, async ({ name, file, ...columns }) => {
        const path = `${pathOf(name)}/import?${new URLSearchParams(columns)}`;
        const body = new FormData();

        body.append("filename", file);
        return await isConfirmed({ ifAny: `Replace the table ${name}?` }, "POST", path, body) && api("POST", path, body);
    });
    place.append(h("p", {}, "A rule adds a table's columns to a message with ", h("code", {}, "JOIN"), ". The first line of the file names the columns. A new upload keeps their types and the key column."), form,
        ...takeImportWarnings().map((warning) => h("p.doubt", { role: "status" }, warning)), card("", table([
        ["Table", (t) => h("a", { href: `#/${pageOf(t.name)}` }, t.name)], ["Key", (t) => t.key], ["From", (t) => SOURCES[t.source]],
        ["Rows", (t) => number(t.rows), "number"], ["", (t) => t.source === "api" ? destroyButton(place, "Delete", `Delete the table ${t.name}?`, "DELETE", pathOf(t.name)) : ""],
    ], await get("/lookup_tables"), "There are no lookup tables.")));
}

export default { tables: (place, path, query) => path[0] ? one(place, path, query) : list(place) };
