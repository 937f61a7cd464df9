// menu.js - all pages, by group. A page's script is loaded when the page is first opened.
import { get } from "./api.js";

// A page: { path, formerPath, title, needs: route of the API without which it makes no sense, adminOnly, file: its script in pages/ }.
export const menu = {
    Monitoring: [
        { path: "overview", formerPath: "flow", title: "Overview", needs: "GET /monitor_current", file: "overview" },
        { path: "alarms", title: "Alarms", needs: "GET /alarms", file: "watch" },
        { path: "nodes", title: "Nodes", needs: "GET /nodes", file: "nodes" },
        { path: "sites", formerPath: "federation", title: "Sites", needs: "GET /federation/sites", file: "sites" },
        { path: "clients", title: "Clients", needs: "GET /clients", file: "clients" },
        { path: "explorer", title: "Topic explorer", needs: "GET /topic_explorer", adminOnly: true, file: "explorer" },
        { path: "subscriptions", formerPath: "topics", title: "Subscriptions", needs: "GET /subscriptions", file: "topics" },
        { path: "retained", title: "Retained messages", needs: "GET /mqtt/retainer/messages", file: "retained" },
        { path: "delayed", title: "Delayed messages", needs: "GET /mqtt/delayed/messages", file: "delayed" },
    ],
    "Access control": [
        { path: "admit", title: "Admit a client", needs: "POST /admit", adminOnly: true, file: "admit" },
        { path: "authentication", title: "Authentication", needs: "GET /authentication", file: "auth" },
        { path: "access", title: "Authorization", needs: "GET /authorization/sources", file: "authorization" },
        { path: "roles", title: "Roles", needs: "GET /authorization/sources", file: "authorization" },
        { path: "banned", title: "Banned clients", needs: "GET /banned", file: "access" },
        { path: "certificates", title: "Certificates", needs: "GET /certs", file: "certificates" },
    ],
    Integration: [
        { path: "rules", title: "Rules", needs: "GET /rules", file: "rules" },
        { path: "connectors", formerPath: "bridges", title: "Connectors", needs: "GET /connectors", file: "integration" },
        { path: "schemas", title: "Schemas", needs: "GET /schema_registry", file: "schemas" },
        { path: "tables", title: "Lookup tables", needs: "GET /lookup_tables", file: "lookup-tables" },
        { path: "streams", title: "Streams", needs: "GET /streams", file: "streams" },
        { path: "queues", title: "Message queues", needs: "GET /queues", file: "streams" },
        { path: "files", title: "File transfer", needs: "GET /file_transfer/files", file: "files" },
        { path: "exhook", title: "ExHook", needs: "POST /exhooks", file: "exhook" },
        { path: "devices", title: "Devices", needs: "GET /devices", file: "devices" },
        { path: "parts", title: "Parts", needs: "GET /stream/{name}/messages", file: "parts" },
    ],
    Management: [
        { path: "listeners", title: "Listeners", needs: "GET /listeners", file: "settings" },
        { path: "settings", title: "Settings", needs: "PUT /configs", file: "settings" },
        { path: "rewrite", title: "Topic rewrite", needs: "GET /configs/{root}", file: "settings" },
        { path: "drain", title: "Node drain", needs: "GET /load_rebalance/global_status", file: "drain" },
        { path: "export", formerPath: "backup", title: "Export and import", needs: "GET /data/files", adminOnly: true, file: "data" },
        { path: "import", title: "Import from EMQX", needs: "POST /data/import", adminOnly: true, file: "data" },
    ],
    Diagnostics: [
        { path: "missing-data", title: "Find missing data", needs: "GET /diagnosis", file: "missing-data" },
        { path: "refusals", title: "Refusals and drops", needs: "GET /refusals", file: "refusals" },
        { path: "traces", title: "Traces", needs: "GET /trace", file: "watch" },
        { path: "slow", title: "Slow subscriptions", needs: "GET /slow_subscriptions", file: "watch" },
        { path: "counted", title: "Topic metrics", needs: "GET /mqtt/topic_metrics", file: "watch" },
        { path: "client", title: "MQTT client", needs: "GET /status", file: "publish" },
    ],
    System: [
        { path: "users", title: "Users", needs: "GET /users", file: "access" },
        { path: "keys", title: "API keys", needs: "GET /api_key", file: "access" },
        { path: "sso", title: "Single sign-on", needs: "PUT /sso/{backend}", adminOnly: true, file: "sign-on" },
        { path: "audit", title: "Audit log", needs: "GET /audit", file: "watch" },
        { path: "password", title: "Change password", needs: "POST /users/{username}/change_pwd", file: "access" },
        { path: "second-factor", title: "Second factor", needs: "POST /users/{username}/mfa", file: "sign-on" },
    ],
};

// The page's show(). The default export of its script has one for each path.
export async function loadPage(page) {
    try {
        return (await import(`./pages/${page.file}.js`)).default[page.path];
    } catch (cause) {
        await get("/whoami");    // throws if the node does not answer
        // A browser does not fetch a failed module again until the document is reloaded.
        throw new Error("This page could not be loaded. Reload it in the browser.", { cause });
    }
}
