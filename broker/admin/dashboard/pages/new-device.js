// new-device.js - the form that adds a PLC or an instrument to the section `devices`, or changes one.
import { api, get } from "../api.js";
import { crumbs, goTo } from "../dom.js";
import { NAME_FIELD, formByChoice, schemaForm } from "../form.js";

const text = (title, description, isRequired = false) => ({ type: "string", "x-kind": "string", title, description, "x-required": isRequired });
const integer = (title, description, value) => ({ type: "integer", "x-kind": "integer", title, description, default: value });
const endpoint = (example) => text("Device address", `Such as ${example}.`, true);
const TIME_ZONE = text("Time zone", "Of a Siemens CPU whose dates are local time, such as Europe/Berlin. Empty: UTC.");

// own: the driver's settings. address, type: how it names a tag's place and type.
const DRIVERS = {
    opcua: { title: "OPC UA", manual: "connect/opcua.html", address: 'A node ID, such as ns=3;s="Line"."Speed".', own: {
        endpoint: endpoint("opc.tcp://192.0.2.10:4840"), username: text("User name", "Empty: anonymous."), password: { ...text("Password", ""), "x-kind": "secret", writeOnly: true },
        time_zone: TIME_ZONE } },
    modbus: { title: "Modbus TCP", manual: "connect/devices.html#modbus", address: "The number of a register or coil, from 0.", type: "u16, i16, u32, i32, f32 and so on. Empty: u16.", tag: {
        table: { title: "Table", enum: ["", "holding", "input", "coil", "discrete"], description: "Not set: holding." },
        byte_order: { title: "Byte order", enum: ["", "ABCD", "CDAB", "BADC", "DCBA"], description: "A is the most significant byte." } }, own: {
        tcp: endpoint("192.0.2.10:502"), unit_id: integer("Unit ID", "The device behind a gateway.", 1) } },
    s7: { title: "Siemens S7 (S7comm)", manual: "connect/drivers.html#s7comm", address: "Such as DB10.DBD4 or M0.1.", type: "Real, Int, DInt and so on.", own: {
        endpoint: endpoint("192.0.2.11:102"), rack: integer("Rack", "", 0), slot: integer("Slot", "An S7-300 has slot 2.", 1), time_zone: TIME_ZONE } },
    hart_ip: { title: "HART-IP", manual: "connect/drivers.html#hart-ip", address: "pv, sv, tv, qv or status.", own: { endpoint: endpoint("192.0.2.12:5094") } },
    hbm_stream: { title: "HBM QuantumX", manual: "connect/drivers.html#quantumx", address: "A signal ID.", own: { endpoint: endpoint("192.0.2.13:7411") } },
};

function schemaOf({ own, address, type, tag: ownOfTag }) {
    const tag = { name: text("Tag name", "One level of the topic.", true), address: text("Tag address", address, true),
        ...type && { type: text("Type", type) }, ...ownOfTag, unit: text("Unit", "Such as rpm."),
        scale: { title: "Scale", "x-kind": "number", description: "The raw value is multiplied by it." } };

    return { properties: {
        name: NAME_FIELD,
        topic: text("Topic", "Each tag is published on TOPIC/TAG.", true),
        ...own,
        period: { ...text("Period", "How often a tag is read."), "x-kind": "duration", default: "1s" },
        tags: { type: "array", "x-kind": "list", title: "Tags", description: "The values to read.", items: { type: "object", "x-kind": "section", properties: tag } },
        tags_file: text("Tags file", "The path of a CSV file on the broker's machine, with more tags."),
    } };
}

function tagsByName(tags) {
    const repeated = tags.find((tag, i) => tags.findIndex((other) => other.name === tag.name) !== i);

    if (repeated) throw new Error(`Two tags have the name ${repeated.name}.`);
    return Object.fromEntries(tags.map(({ name, ...tag }) => [name, tag]));
}

// What is not given stays.
export const mergeDevice = (name, { tags = [], ...settings }) =>
    api("PUT", "/configs?mode=merge", JSON.stringify({ devices: { [name]: { ...settings, tags: tagsByName(tags) } } }), "text/plain");

async function addDevice(driver, { name, ...settings }) {
    if ((await get("/devices")).some((device) => device.name === name)) throw new Error(`name: a device with the name ${name} exists already.`);
    await mergeDevice(name, { driver, ...settings });
    return name;
}

// The section is read again, so that changes to other devices stay.
async function replaceDevice(name, { tags = [], ...settings }) {
    const byName = tagsByName(tags);
    const saved = await api("PUT", "/configs/devices", { ...await get("/configs/devices"), [name]: { ...settings, tags: byName } });
    const kept = Object.keys(saved[name].tags ?? {}).filter((tag) => !Object.hasOwn(byName, tag));

    if (kept.length) throw new Error(`The rest is saved, but these tags come from a bundle or from base.hocon: ${kept.join(", ")}. Remove them there.`);
}

// Each tag replaces the one of its name. The other tags stay.
export async function putTags(name, tags) {
    const all = await get("/configs/devices");

    await api("PUT", "/configs/devices", { ...all, [name]: { ...all[name], tags: { ...all[name].tags, ...tagsByName(tags) } } });
}

async function readDevice(name) {
    const all = await get("/configs/devices");

    if (!Object.hasOwn(all, name)) throw new Error(`There is no device ${name}.`);
    return { ...all[name], tags: Object.entries(all[name].tags ?? {}).map(([tag, settings]) => ({ name: tag, ...settings })) };
}

// Settings without a field stay, and can be changed as text.
export async function showEditDevice(place, name) {
    const value = await readDevice(name);
    const driver = DRIVERS[value.driver] ?? {};
    const { properties } = schemaOf(driver);

    delete properties.name;
    if (!value.tcp) delete properties.tcp;    // Modbus on a serial line
    place.append(crumbs(`devices/${encodeURIComponent(name)}`, name, "Edit"), schemaForm({ schema: { properties }, value, first: Object.keys(properties), manual: driver.manual,
        reload: () => readDevice(name), save: (settings) => replaceDevice(name, settings), done: () => goTo(`devices/${encodeURIComponent(name)}`) }));
}

export function showNewDevice(place) {
    place.append(crumbs("devices", "Devices", "New device"), formByChoice("Driver", Object.entries(DRIVERS).map(([driver, { title }]) => [driver, title]), (driver) => {
        const schema = schemaOf(DRIVERS[driver]);

        return schemaForm({ schema, first: Object.keys(schema.properties), manual: DRIVERS[driver].manual, saveText: "Add device",
            save: (value) => addDevice(driver, value), done: (name) => goTo(`devices/${encodeURIComponent(name)}`) });
    }));
}
