// fields.js - the input for one node of a JSON Schema from GET /settings_schema.
//
// A control is { element, read() }. read() returns undefined for a setting that was absent and was left alone, so that the
// server's default applies. Each element has data-name, from which form.js finds the field of an error.
import { appliesAt, chooseAlternatives, followSelectors, hasEffect, requiredIn, startOf } from "./alternatives.js";
import { getOr } from "./api.js";
import { AS_DEFINED, TYPE_NAMES, columnOf, fieldOf, proposedFields, recordOf } from "./columns.js";
import { h } from "./dom.js";
import { itemOf, labelOf, titleOf } from "./labels.js";

export { labelOf };

const GROUPS = { login: "Log in with", hub: "Find the hub by", endpoint: "Name of the endpoint setting" };
const PEM_FIELDS = ["cacertfile", "certfile", "keyfile", "public_key", "issuer_pem"];
const LONG_FIELDS = ["sql", "query", "source", "body", "rules", "payload", "payload_template", "write_syntax"];
const NUMBERED_FIELDS = ["rules", "source"];    // the server names the line of a mistake in these
const EXAMPLES = { rate: "Such as 100/s.", strings: "One per line." };
const UNITS = { duration: { ms: "ms", s: "seconds", m: "minutes", h: "hours", d: "days" }, bytes: { B: "bytes", KB: "KB", MB: "MB", GB: "GB" } };
const APPLIES = { restart: "Applies after a restart of the node.", listener_restart: "Applies when the listener restarts." };
const SECRET_KEY = /password|secret|token|authorization|api.?key/i;
const UPLOAD_BYTES_MAX = 1 << 20;
export const MASK = "******";

let lastId = 0;

export const isObject = (value) => typeof value === "object" && value !== null && !Array.isArray(value);

// The text of a file that the user chose. text() drops a byte order mark.
export async function uploadedText(file) {
    if (file.size > UPLOAD_BYTES_MAX) throw new Error(`${file.name} is larger than 1 MB.`);
    return (await file.text()).replaceAll("\r\n", "\n");
}

// A certificate or key as PEM text. A binary certificate (DER) is converted.
export async function uploadedPem(file, isKey = false) {
    const text = await uploadedText(file);
    const bytes = new Uint8Array(await file.arrayBuffer());
    const isDerCertificate = bytes[0] === 0x30 && bytes[1] === 0x82 && bytes[4] === 0x30 && bytes.length < 65536;

    if (text.includes("-----BEGIN ")) return text;
    if (isKey || !isDerCertificate) throw new Error(`${file.name} is not in PEM format. Convert it with openssl, or upload it as a managed certificate.`);
    return `-----BEGIN CERTIFICATE-----\n${btoa(String.fromCharCode(...bytes)).replace(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----\n`;
}

function helpOf(schema) {
    const preset = schema.default === undefined || String(schema.default) === "" ? "" : `Default: ${schema.default}.`;

    return [schema.description, schema["x-kind"] === "strings" || !preset ? EXAMPLES[schema["x-kind"]] : "", preset, APPLIES[appliesAt(schema)]].filter(Boolean).join(" ");
}

function labelled(name, schema, input, ...more) {
    const id = `field-${++lastId}`;

    input.id = id;
    input.setAttribute("aria-describedby", `${id}-help ${id}-error`);
    if (schema["x-needed"] || schema["x-required"]) input.setAttribute("aria-required", "true");
    return h(input.tagName === "TEXTAREA" && input.rows > 2 ? "div.setting.wide" : "div.setting", { "data-name": name },
        h("label", { for: id }, titleOf(name, schema)), input, more,
        h("small.error", { id: `${id}-error` }), h("small", { id: `${id}-help` }, helpOf(schema)));
}

// A field that is emptied returns to its default.
const emptied = (schema, value) => value === undefined ? undefined : schema.default ?? "";

function booleanControl(name, schema, value) {
    const before = (value ?? schema.default) === true || value === "true";
    const input = h("input", { type: "checkbox", checked: before });

    return { element: labelled(name, schema, input), read: () => input.checked === before ? value : input.checked };
}

function choiceControl(name, schema, value) {
    const before = String(value ?? schema.default ?? "");
    const words = schema.enum.includes(before) || !before ? schema.enum : [before, ...schema.enum];
    const input = h("select", {}, words.map((word) => h("option", { value: word, selected: word === before }, word || "(not set)")));

    return { element: labelled(name, schema, input), read: () => input.value === before ? value : input.value };
}

function addLineNumbers(area) {
    const numbers = h("pre", { "aria-hidden": "true" });
    const follow = () => {
        numbers.textContent = area.value.split("\n").map((_, i) => i + 1).join("\n");
        numbers.style.translate = `0 ${-area.scrollTop}px`;
    };

    area.wrap = "off";
    for (const type of ["input", "scroll"]) area.addEventListener(type, follow);
    follow();
    area.before(h("div.numbered", {}, h("div", {}, numbers)));
    area.previousElementSibling.append(area);
}

// Offers these words, or those that are promised, in an input that also takes others. Returns the list, which must be in the page.
export function suggestions(input, words) {
    const list = h("datalist", { id: `field-${++lastId}` });

    input.setAttribute("list", list.id);
    Promise.resolve(words).then((all) => list.append(...all.map((word) => h("option", { value: word }))), () => {});
    return list;
}

export const KEY_EXPRESSIONS = ["message.from", "message.topic", 'json_value(message.payload, "serial")'];
const SUGGESTED = {
    bundle_name: async () => (await getOr([], "/certs/global/list")).map(({ name }) => name),
    key_expression: () => KEY_EXPRESSIONS,
};

function textControl(name, schema, value) {
    const before = String(value ?? "");
    const isNumber = ["integer", "number"].includes(schema["x-kind"]);
    const common = { placeholder: schema.default, spellcheck: "false", required: schema["x-required"], pattern: schema.pattern };
    const input = LONG_FIELDS.includes(name) || before.includes("\n") ? h("textarea", { ...common, rows: Math.min(30, Math.max(NUMBERED_FIELDS.includes(name) ? 12 : 4, before.split("\n").length + 2)) }, before)
        : h("input", { ...common, value: before, type: schema.writeOnly ? "password" : "text", autocomplete: schema.writeOnly ? "new-password" : "off" });
    const shown = input.value;
    const element = labelled(name, schema, input);

    if (NUMBERED_FIELDS.includes(name)) addLineNumbers(input);
    if (Object.hasOwn(SUGGESTED, name)) element.append(suggestions(input, SUGGESTED[name]()));
    return { element, read() {
        if (input.value === shown) return value;
        if (input.value === "") return emptied(schema, value);
        return isNumber && /^\s*-?\d+(\.\d+)?\s*$/.test(input.value) ? Number(input.value) : input.value;
    } };
}

// A number with the choice of its unit. Other text, such as 1h30m or infinity, needs none. read() returns "" if it is empty.
export function amountInput(kind, title, value = "", preset = "", bareUnit = "") {
    const split = (amount) => {
        const [, digits, unit] = /^(\d+)([A-Za-z]*)$/.exec(amount) ?? [];

        return Object.hasOwn(UNITS[kind], unit || bareUnit) && digits ? [digits, unit || bareUnit] : [String(amount), ""];
    };
    const [[digits, unit], [presetDigits, presetUnit]] = [split(value), split(preset)];
    const input = h("input", { value: digits, placeholder: presetDigits, autocomplete: "off", spellcheck: "false" });
    const select = h("select", { "aria-label": `Unit of ${title}` }, h("option", { value: "" }, "unit"),
        Object.entries(UNITS[kind]).map(([key, name]) => h("option", { value: key, selected: key === (digits ? unit : presetUnit) }, name)));
    const isBare = () => /^[\d.,]+$/.test(input.value.trim());
    const follow = () => {
        select.hidden = !isBare() && Boolean(input.value);
        select.required = isBare() && Number(input.value) > 0;
        input.setCustomValidity(input.value.includes(",") ? "Write the number without a comma, as in 1.5 or 1500." : "");
    };
    const read = () => input.value.trim() + (isBare() ? select.value : "");
    const shown = read();

    input.addEventListener("input", follow);
    select.hidden = !isBare() && Boolean(input.value);
    return { input, select, read, isChanged: () => read() !== shown };
}

function amountControl(name, schema, value) {
    const kind = schema["x-kind"];
    const { input, select, read, isChanged } = amountInput(kind, titleOf(name, schema), value ?? "", schema.default ?? "", kind === "bytes" ? "B" : schema["x-unit"]);
    const element = labelled(name, schema, input, select);

    element.classList.add("amount");
    return { element, read: () => isChanged() ? read() || emptied(schema, value) : value };
}

// A path on the server, or an uploaded file. Uploaded text is never shown.
function pemControl(name, schema, value) {
    let pem = value === MASK || value?.includes("-----BEGIN ") ? value : undefined;
    const input = h("input", { value: pem ? "" : value, placeholder: pem ? "Uploaded" : schema.default || "Path on the server", autocomplete: "off" });
    const upload = h("input", { type: "file", "aria-label": `Upload ${labelOf(name)}` });
    const element = labelled(name, schema, input, upload);

    upload.addEventListener("change", async () => {
        const error = element.querySelector(".error");

        try {
            if (!upload.files[0]) return;
            pem = await uploadedPem(upload.files[0], name === "keyfile");
            input.value = error.textContent = "";
            input.placeholder = `Uploaded ${upload.files[0].name}`;
        } catch (failure) {
            upload.value = "";
            error.textContent = failure.message;
        }
    });
    return { element, read: () => input.value || pem || emptied(schema, value) };
}

function stringsControl(name, schema, value) {
    const before = [value ?? []].flat().join("\n");
    const input = h("textarea", { rows: 2, spellcheck: "false", placeholder: schema.default?.join("\n") }, before);

    return { element: labelled(name, schema, input), read: () => input.value === before ? value : input.value.split("\n").map((line) => line.trim()).filter(Boolean) };
}

// Rows that can be added and removed. makeRow(entry) returns a control; `ordered` rows can also be moved.
function rowList(title, entries, makeRow, ordered) {
    const controls = new Map();
    const rows = h("div.rows");
    const renumber = () => ordered && [...rows.children].forEach((row, i) => { row.dataset.name = i + 1; });
    const changed = () => {
        renumber();
        rows.dispatchEvent(new Event("input", { bubbles: true }));
    };
    const adder = h("button", { type: "button", onclick: () => add().querySelector("input, select, textarea")?.focus() }, `Add ${itemOf(title)}`);

    function add(entry) {
        const made = makeRow(entry);
        const row = h("div.row", {}, made.element, h("div.bar", {},
            ordered && h("button", { type: "button", onclick: (event) => { row.previousElementSibling?.before(row); changed(); event.target.focus(); } }, "Move up"),
            h("button", { type: "button", onclick: () => { row.remove(); changed(); adder.focus(); } }, "Remove")));

        controls.set(row, made);
        rows.append(row);
        renumber();
        return row;
    }
    entries.forEach((entry) => add(entry));
    return { element: h("div", {}, rows, adder), read: () => [...rows.children].map((row) => controls.get(row).read()) };
}

function group(name, schema, ...content) {
    return h("fieldset.wide", { "data-name": name }, h("legend", {}, titleOf(name, schema)), h("small", {}, helpOf(schema)), h("small.error"), content);
}

// The items of a list: makeItem(item) returns the control of one.
function itemRows(title, value, makeItem) {
    const list = rowList(title, Array.isArray(value) ? value : [], makeItem, true);

    return { element: list.element, read: () => value === undefined && list.read().length === 0 ? undefined : list.read().filter((item) => item !== undefined) };
}

function listControl(name, schema, value) {
    const rows = itemRows(titleOf(name, schema), value, (item) => sectionControl(schema.items, item ?? {}, schema.items["x-first"]));

    return { element: group(name, schema, rows.element), read: rows.read };
}

// Entries by name: makeValue(value) returns the control of one.
function namedRows(title, value, makeValue, keys = [], keyTitle = "Key") {
    const listId = `field-${++lastId}`;
    const list = rowList(title, Object.entries(value ?? {}), ([key, item] = [""]) => {
        const input = h("input", { value: key, list: listId, autocomplete: "off" });
        const inner = makeValue(item);

        return { element: h(inner.element.matches(".free-form") ? "div.entry" : "div.settings", { "data-name": key }, labelled("", { title: keyTitle }, input), inner.element), read: () => [input.value.trim(), inner.read() ?? ""] };
    });

    list.element.append(h("datalist", { id: listId }, keys.map((word) => h("option", { value: word }))));
    return { element: list.element, read() {
        const entries = list.read().filter(([key]) => key);

        return value === undefined && entries.length === 0 ? undefined : Object.fromEntries(entries);
    } };
}

function mapControl(name, schema, value) {
    const rows = namedRows(labelOf(name), value, (item) => sectionControl(schema.additionalProperties, item ?? {}), [], "Name");

    return { element: group(name, schema, rows.element), read: rows.read };
}

// The fields that a description lists, as in "[{ topic, qos }]" or "{ mechanism = plain | scram, key = \"${.id}\" }".
function fieldsOf({ description = "", "x-fields": given }) {
    const [, before, bracket, text] = /^([^{]*?)(\[)?\{ (.*?) \}/.exec(description) ?? [];
    const isExample = /e\.g\.|\.\.\.| = \w+(,|$)/.test(before + text);    // "{ name = template }" names no field

    if (given || !text || isExample) return given;
    const properties = Object.fromEntries(text.split(", ").map((entry) => {
        const [name, values = ""] = entry.split(" = ");

        if (values.includes(" | ")) return [name, { enum: ["", ...values.split(" | ")] }];
        return [name, /(^ids|properties)$/.test(name) ? { "x-kind": "raw" } : { default: values.replaceAll('"', "") || undefined, writeOnly: SECRET_KEY.test(name) }];
    }));

    return bracket ? { "x-kind": "list", items: { properties } } : { properties };
}

function formatOf(value, fields) {
    const format = Array.isArray(value) ? "List" : isObject(value) ? "Keys and values" : "Text";
    const fits = fields?.items ? format === "List" && value.every(isObject) : format === "Keys and values";

    return fields && (value === undefined || fits) ? "Fields" : format;
}

// Any value: a text, or keys and values or a list, which hold further ones.
function freeControl(title, value, { format = formatOf(value), fields, keys, textTitle = title } = {}) {
    const own = (wanted) => formatOf(value) === wanted ? value ?? undefined : undefined;
    const shaped = formatOf(value, fields) === "Fields" ? value : undefined;
    const makers = {
        ...fields && { Fields: () => fields.items ? itemRows(title, shaped, (item) => sectionControl(fields.items, item ?? fields["x-new-item"] ?? {})) : sectionControl(fields, shaped) },
        Text: () => textControl("", { title: textTitle }, own("Text")),
        "Keys and values": () => namedRows(title, own("Keys and values"), (item) => freeControl("Value", item), keys),
        List: () => itemRows(title, own("List"), (item) => freeControl("Item", item)),
    };
    const made = {};
    const select = h("select", { "aria-label": `Format of ${title}` }, Object.keys(makers).map((word) => h("option", { selected: word === format }, word)));
    const chosen = () => made[select.value] ??= makers[select.value]();
    const element = h("div.free-form", {}, select, chosen().element);

    select.addEventListener("change", () => element.lastElementChild.replaceWith(chosen().element));
    return { element, read: () => value === null && chosen().read() === undefined ? null : chosen().read() };
}

function maskSecrets(root) {
    for (const entry of root.querySelectorAll(".entry")) {
        const text = entry.querySelector(":scope > .free-form > .setting > input");

        if (text) text.type = SECRET_KEY.test(entry.querySelector("input").value) ? "password" : "text";
    }
}

// An Avro record as a list of columns. x-result is the result of a rule's test, from which new columns are proposed.
function columnsControl(name, schema, value) {
    const record = recordOf(value);
    const proposed = value === undefined ? proposedFields(schema["x-result"]) : [];
    const list = rowList("Columns", [...record.fields, ...proposed], (before) => {
        const column = columnOf(before);
        const { element, read } = sectionControl({ properties: {
            name: { title: "Column" }, type: { title: "Column type", enum: column.type === AS_DEFINED ? [AS_DEFINED, ...TYPE_NAMES] : TYPE_NAMES },
            optional: { title: "May be missing", "x-kind": "boolean" },
        } }, column);

        return { element, read: () => fieldOf(read(), before) };
    }, true);
    const description = `${proposed.length ? "Proposed from the rule's test result. " : ""}Fields of the result that have no column are left out.`;

    return { element: group(name, { title: "Columns", description }, list.element), read() {
        const fields = list.read().filter((field) => field.name);

        return JSON.stringify(fields) === JSON.stringify(record.fields) ? value : JSON.stringify({ ...record, fields });
    } };
}

// A free-form setting whose fields are known. Its description loses the part that shows them as HOCON.
function shapedControl(name, schema, value, first) {
    const fields = schema["x-fields"];
    const description = (schema.description ?? "").replace(/(^|:|,? as|,? or) ?\[?(?<!\$)\{ .* \}\]?/, "").replace(/^[.:] */, "");
    const described = { ...schema, title: titleOf(name, schema), description: description.charAt(0).toUpperCase() + description.slice(1) };
    const isChosen = schema["x-needed"] || schema["x-alternative"];
    const { element, read } = fields.items ? itemRows(described.title, value, (item) => sectionControl(fields.items, item ?? fields["x-new-item"] ?? {}))
        : sectionControl(fields, value ?? (isChosen ? startOf(fields) : undefined), first, described.title);
    const [only, second] = Object.entries(fields.properties ?? {}).filter(([, field]) => hasEffect(field));

    if (schema["x-alternative"] && only && !second) return { element: h("div.wide", { "data-name": name }, element), read, title: titleOf(...only) };
    return { element: group(name, described, element), read };
}

// A setting that the schema allows to be anything.
function rawControl(name, schema, value, first) {
    const fields = fieldsOf(schema);
    const title = titleOf(name, schema);

    if (name === "def" && recordOf(value)) return columnsControl(name, schema, value);
    if (fields && !schema["x-words"] && formatOf(value, fields) === "Fields") return shapedControl(name, { ...schema, "x-fields": fields }, value, first);
    if (!fields && schema["x-words"] && typeof value !== "object") return choiceControl(name, { ...schema, enum: ["", ...schema["x-words"]] }, value);
    const format = value !== undefined || fields ? formatOf(value, fields) : name === "ids" ? "List" : "Keys and values";
    const { element, read } = freeControl(title, value, { format, fields, keys: schema["x-keys"], textTitle: `${title} as text` });

    element.addEventListener("input", () => maskSecrets(element));
    maskSecrets(element);
    return { element: group(name, schema, element), read };
}

// The fields of an object. If `first` lists dotted names, the others are folded away. Keys without a field are kept.
// `title` is that of a section within another.
export function sectionControl(schema, value, first, title) {
    const top = first && [...new Set(first.map((path) => path.split(".")[0]))];
    const constants = Object.fromEntries(Object.entries(schema.properties).filter(([, field]) => "const" in field).map(([name, field]) => [name, field.const]));
    const names = Object.keys(schema.properties).filter((name) => !Object.hasOwn(constants, name) && hasEffect(schema.properties[name]));
    const controls = new Map(names.map((name) => {
        const below = first?.filter((path) => path.startsWith(`${name}.`)).map((path) => path.slice(name.length + 1));
        const field = { ...schema.properties[name], "x-needed": requiredIn(schema).includes(name) };

        return [name, { title: titleOf(name, field), ...control(name, field, value?.[name], below?.length ? below : undefined, top?.includes(name)) }];
    }));
    const choosers = chooseAlternatives(schema, value, controls);
    const chooser = ([kind, select]) => labelled("", { title: GROUPS[kind] ?? labelOf(kind) }, select);
    const grid = (some) => h("div.settings.wide", {}, some.filter((name) => controls.has(name))
        .map((name) => [choosers.has(name) && chooser(choosers.get(name)), controls.get(name).element]));
    const rest = names.filter((name) => top && !top.includes(name));

    followSelectors(schema, value, controls);
    return {
        element: h("div.wide", {}, grid(top ?? names), rest.length > 0 && h("details.more", {}, h("summary", {}, title ? `${title}: more` : "More settings"), grid(rest))),
        read() {
            const entries = Object.entries({ ...constants, ...value, ...Object.fromEntries([...controls].map(([name, c]) => [name, c.read()])) }).filter(([, item]) => item !== undefined);

            return value === undefined && entries.length === 0 ? undefined : Object.fromEntries(entries);
        },
    };
}

function control(name, schema, value, first, isOpen) {
    if (schema.properties) {
        const { element, read } = sectionControl(schema, value, first, titleOf(name, schema));

        return { read, element: h("details.section.wide", { "data-name": name, open: isOpen ?? Boolean(schema.title) }, h("summary", {}, titleOf(name, schema)), h("small", {}, schema.description), element) };
    }
    if (schema.enum) return choiceControl(name, schema, value);
    if (PEM_FIELDS.includes(name)) return pemControl(name, schema, value);
    const make = { duration: amountControl, bytes: amountControl, boolean: booleanControl, strings: stringsControl, list: listControl, map: mapControl, raw: rawControl }[schema["x-kind"]];

    return (make ?? textControl)(name, schema, value, first);
}
