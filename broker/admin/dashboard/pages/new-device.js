// new-device.js - the form that adds a PLC or an instrument to the section `devices`, or changes one.
import { api, get } from "../api.js";
import { crumbs, goTo } from "../dom.js";
import { isObject } from "../fields.js";
import { NAME_FIELD, formByChoice, schemaForm, schemas, withFields, without } from "../form.js";

// What the schema does not say of each driver: its name, and examples of its addresses and types.
const DRIVERS = {
    opcua: { title: "OPC UA", manual: "connect/opcua.html", endpoint: "opc.tcp://192.0.2.10:4840", address: 'A node ID, such as ns=3;s="Line"."Speed".' },
    modbus: { title: "Modbus", manual: "connect/devices.html#modbus", endpoint: "192.0.2.10:502", address: "The number of a register or coil, from 0.", type: "u16, i16, u32, i32, f32 and so on. Empty: u16." },
    s7: { title: "Siemens S7 (S7comm)", manual: "connect/drivers.html#s7comm", endpoint: "192.0.2.11:102", address: "Such as DB10.DBD4 or M0.1.", type: "Real, Int, DInt and so on." },
    hart_ip: { title: "HART-IP", manual: "connect/drivers.html#hart-ip", endpoint: "192.0.2.12:5094", address: "pv, sv, tv, qv or status." },
    hbm_stream: { title: "HBM QuantumX", manual: "connect/drivers.html#quantumx", endpoint: "192.0.2.13:7411", address: "A signal ID." },
    thingspro: { title: "Moxa ThingsPro", manual: "connect/drivers.html" },
};
const FIRST = ["name", "topic", "endpoint", "tcp", "source_topic", "username", "password", "security_policy", "unit_id", "rack", "slot", "time_zone", "period", "writers", "tags", "records"];
const FIRST_OF_TAG = ["name", "address", "type", "table", "byte_order", "unit", "scale", "writable", "min", "max"];

const readSchema = async () => (await schemas()).settings.properties.devices["x-fields"].additionalProperties;

// The keys of one driver. Every choice can be left unset, also a boolean without a default.
function sectionOf(schema, driver, words = {}) {
    const own = Object.entries(schema.properties).filter(([name, field]) => name !== "driver" && (!driver || (field["x-when"]?.driver?.enum.includes(driver) ?? true)));
    const choicesOf = (field) => field.enum ?? (field["x-kind"] === "boolean" && field.default === undefined ? ["true", "false"] : undefined);

    return { ...schema, properties: Object.fromEntries(own.map(([name, field]) =>
        [name, { ...without(field, ["x-when"]), ...choicesOf(field) && { enum: [...new Set(["", ...choicesOf(field)])] }, ...words[name] }])) };
}

// The tags are a list in the form, so that each has its name among its fields.
function formSchema(schema, value) {
    const { endpoint, address, type } = DRIVERS[value.driver] ?? {};
    const place = { title: "Device address", ...endpoint && { description: `Such as ${endpoint}.` } };
    const tag = sectionOf(schema.properties.tags.additionalProperties, value.driver, { address: { title: "Tag address", ...address && { description: address } }, type: type && { description: type } });
    const items = { ...withFields(tag, { name: { title: "Tag name", description: "One level of the topic.", "x-required": true } }), "x-first": FIRST_OF_TAG };
    const device = sectionOf(schema, value.driver, { endpoint: place, tcp: place, username: { title: "User name" }, tags: { "x-kind": "list", description: "The values to read.", items } });

    return { ...device, properties: without(device.properties, [value.tcp ? "endpoint" : "tcp"]) };    // two names of one key
}

// A key that was emptied is no longer set.
function withoutEmpty(value) {
    if (!isObject(value)) return value;
    const entries = Object.entries(value).map(([key, item]) => [key, withoutEmpty(item)]);

    return Object.fromEntries(entries.filter(([, item]) => item !== "" && (typeof item !== "object" || Object.keys(item ?? {}).length > 0)));
}

function tagsByName(tags) {
    const repeated = tags.find((tag, i) => tags.findIndex((other) => other.name === tag.name) !== i);

    if (repeated) throw new Error(`Two tags have the name ${repeated.name}.`);
    return Object.fromEntries(tags.map(({ name, ...tag }) => [name, withoutEmpty(tag)]));
}

// What is not given stays.
export const mergeDevice = (name, { tags = [], ...settings }) =>
    api("PUT", "/configs?mode=merge", JSON.stringify({ devices: { [name]: { ...withoutEmpty(settings), tags: tagsByName(tags) } } }), "text/plain");

async function addDevice(driver, { name, ...settings }) {
    if ((await get("/devices")).some((device) => device.name === name)) throw new Error(`name: a device with the name ${name} exists already.`);
    await mergeDevice(name, { driver, ...settings });
    return name;
}

// The section is read again, so that changes to other devices stay.
async function replaceDevice(name, { tags = [], ...settings }) {
    const byName = tagsByName(tags);
    const saved = await api("PUT", "/configs/devices", { ...await get("/configs/devices"), [name]: { ...withoutEmpty(settings), tags: byName } });
    const kept = Object.keys(saved[name].tags ?? {}).filter((tag) => !Object.hasOwn(byName, tag));

    if (kept.length) throw new Error(`The rest is saved, but these tags come from a bundle or from base.hocon: ${kept.join(", ")}. Remove them there.`);
}

// The file replaces the device's tags file, and the written tags of the same names. `tags` are its rows.
export async function putTagsFile(name, tags, file) {
    const settings = (await get("/configs/devices"))[name];
    const present = (await get(`/devices/${encodeURIComponent(name)}`)).tags ?? [];
    const rows = tagsByName(tags);
    const isInFile = (tag) => Object.hasOwn(rows, tag.name);
    const locked = present.filter((tag) => tag.writable && isInFile(tag) && String(rows[tag.name].writable) !== "true");
    const removed = present.filter((tag) => settings.tags_file && !isInFile(tag) && !Object.hasOwn(settings.tags ?? {}, tag.name));
    const sentence = (text, list) => list.length ? `${text}: ${list.slice(0, 20).map((tag) => tag.name).join(", ")}${list.length > 20 ? ` and ${list.length - 20} more` : ""}. ` : "";
    const losses = sentence("The file does not mark these tags as writable, so they become read-only", locked) + sentence("The file lacks these tags, so they are removed", removed);

    if (losses && !confirm(`${losses}Upload it?`)) throw new Error("Nothing was changed.");
    await api("PUT", `/configs/devices/${encodeURIComponent(name)}/tags_file`, file);
}

async function readDevice(name) {
    const all = await get("/configs/devices");

    if (!Object.hasOwn(all, name)) throw new Error(`There is no device ${name}.`);
    return { ...all[name], tags: Object.entries(all[name].tags ?? {}).map(([tag, settings]) => ({ name: tag, ...settings })) };
}

export async function showEditDevice(place, name) {
    const [value, schema] = await Promise.all([readDevice(name), readSchema()]);

    place.append(crumbs(`devices/${encodeURIComponent(name)}`, name, "Edit"), schemaForm({ schema: formSchema(schema, value), value, first: FIRST, manual: DRIVERS[value.driver]?.manual,
        reload: () => readDevice(name), save: (settings) => replaceDevice(name, settings), done: () => goTo(`devices/${encodeURIComponent(name)}`) }));
}

export async function showNewDevice(place) {
    const schema = await readSchema();

    place.append(crumbs("devices", "Devices", "New device"), formByChoice("Driver", Object.entries(DRIVERS).map(([driver, { title }]) => [driver, title]),
        (driver) => schemaForm({ schema: withFields(formSchema(schema, { driver }), { name: NAME_FIELD }), first: FIRST, manual: DRIVERS[driver].manual, saveText: "Add device",
            save: (value) => addDevice(driver, value), done: (name) => goTo(`devices/${encodeURIComponent(name)}`) })));
}
