// manual.js - links from pages, forms and alarms to their places in the manual. A test checks that each place exists.
import { h } from "./dom.js";

// The path of a dashboard page → its page in the manual
export const PAGES = {
    overview: "operate/dashboard.html", alarms: "reference/alarms.html", nodes: "deploy/clustering.html", sites: "deploy/fleet.html",
    subscriptions: "connect/mqtt.html", retained: "connect/mqtt.html", delayed: "connect/mqtt.html", admit: "start/first-client.html",
    authentication: "secure/logins.html", access: "secure/logins.html", roles: "secure/logins.html", banned: "secure/logins.html",
    certificates: "secure/certificates.html", rules: "process/rules.html", connectors: "process/connectors.html", schemas: "process/rules.html",
    streams: "process/streams.html", queues: "process/streams.html", files: "connect/file-transfer.html", exhook: "reference/exhook.html", devices: "connect/devices.html",
    listeners: "deploy/configuration.html", settings: "deploy/configuration.html", rewrite: "connect/mqtt.html", drain: "deploy/clustering.html", export: "operate/backup.html",
    "missing-data": "operate/missing-data.html", refusals: "operate/cannot-connect.html", sso: "secure/sign-on.html", "second-factor": "secure/sign-on.html",
    parts: "connect/trace-a-part.html", tables: "process/lookup-tables.html", import: "deploy/from-emqx.html",
};

export const placeOfPage = (path) => PAGES[path] ?? "operate/dashboard.html";
export const placeOfAlarm = (name) => `reference/alarms.html#${/^[^/:]*/.exec(name)[0]}`;
export const placeOfSetting = (key) => `reference/settings.html#${key.split(".")[0]}`;
export const placeOfConnector = (type) => `reference/connectors.html#${type}`;

export const manualLink = (place, text = "Manual") => h("a.manual", { href: `/manual/${place}`, target: "_blank" }, text);

// The static edge file has no manual, so its links are hidden.
export async function hideLinksWithoutManual() {
    const answer = await fetch("/manual/").catch(() => undefined);

    document.documentElement.classList.toggle("no-manual", answer?.status === 404);
}
