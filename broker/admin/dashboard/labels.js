// labels.js - the words with which a form names a setting.

const LABELS = {
    bind: "Address and port", cacertfile: "CA certificate", certfile: "Certificate", keyfile: "Private key", ssl: "TLS", ssl_options: "TLS",
    fail_if_no_peer_cert: "Require a client certificate", verify: "Verify the peer", resource_opts: "Queue and health checks",
    enable_authn: "Authenticate clients", re: "Regular expression", static_clientids: "Static client IDs", proto_ver: "Protocol version",
    dps: "Device Provisioning Service", entra: "Microsoft Entra ID", azure_key_vault: "Azure Key Vault", arc_endpoint: "Azure Arc endpoint",
    arc_key_dir: "Azure Arc key folder", dcr_immutable_id: "Data collection rule ID", mq: "Message queues", sysmon: "System monitoring",
    sys_topics: "$SYS topics", mqueue_store_qos0: "Queue QoS 0 messages", force_gc: "Forced garbage collection", force_shutdown: "Forced disconnection",
    flapping_detect: "Flapping detection", max_awaiting_rel: "Max QoS 2 messages awaiting release", await_rel_timeout: "QoS 2 release timeout",
    up: "Topics sent up", down: "Topics sent down", dhfile: "Diffie-Hellman parameters", dk_length: "Derived key length", mac_fun: "Digest",
    nl: "No local", rap: "Retain as published", rh: "Retain handling", sndbuf: "Send buffer", recbuf: "Receive buffer", nodelay: "No delay",
    nolinger: "No linger", reuseaddr: "Reuse address", keepidle: "Idle time before probes", keepintvl: "Probe interval", keepcnt: "Probe count",
    est: "Certificate authority (EST)", name_var: "User name claim", use_jwks: "Use JWKS", filepath: "File path", prometheus: "Prometheus",
    opentelemetry: "OpenTelemetry", exhook: "ExHook", sparkplugb: "Sparkplug B", required_acks: "Required acknowledgements",
    mongo_type: "Deployment", r_mode: "Read from", srv_record: "Find the servers by SRV records",
    failed_action: "On failure", peerhost: "IP address", peername: "IP address and port",
};
const WORDS = {
    addr: "address", args: "arguments", attr: "attribute", attrs: "attributes", auth: "authentication", authn: "authentication", base64: "Base64",
    cert: "certificate", certs: "certificates", clientid: "client ID", clientids: "client IDs", cmd: "command", compat: "compatibility",
    conf: "configuration", conn: "connection", dedup: "deduplication", dest: "destination", dir: "folder", env: "environment", expr: "expression",
    ext: "extra", fd: "file descriptor", gc: "garbage collection", ids: "IDs", inflight: "in flight", influxdb: "InfluxDB", k8s: "Kubernetes", kafka: "Kafka",
    lastvalue: "last value", len: "length", mem: "memory", mfa: "second factor", mqueue: "queue", msg: "message", msgid: "message ID", num: "number",
    oauth2: "OAuth 2.0", opts: "options", org: "organization", perf: "performance", psks: "PSKs", qos: "QoS", qos0: "QoS 0", recv: "receive",
    ssl: "TLS", sso: "single sign-on", stats: "statistics", subs: "subscriptions", sysmem: "system memory", websocket: "WebSocket",
    ws: "WebSocket", wss: "WebSocket over TLS",
};
const ACRONYM = /^(acl|ai|api|cors|cpu|crl|dn|dns|http|https|id|ip|jwks|jwt|mqtt|ocsp|oidc|os|pem|psk|ram|sas|sni|sql|tcp|tls|ttl|uri|url)$/;

// Keys that mean different things in different sections: [key, its description, label].
const MEANINGS = [
    ["password", /^Connection string/, "Connection string"],
    ["password", /password of (an encrypted|the private) key/i, "Password of the key"],
    ["container", /^The file format/, "File format"],
    ["type", /^Where the Avro schema is/, "Source of the columns"],
    ["def", /^The schema/, "Columns"],
    ["from", /^jwt:/, "Field with the token"],
];

export function labelOf(name) {
    const word = (part) => Object.hasOwn(WORDS, part) ? WORDS[part] : ACRONYM.test(part) ? part.toUpperCase() : part;
    const words = Object.hasOwn(LABELS, name) ? LABELS[name] : name.replaceAll("_", " ").replace(/[a-z0-9]+/g, word);

    return words.charAt(0).toUpperCase() + words.slice(1);
}

// What one row of a list is called, where that is not the singular of the list's title.
const ITEMS = {
    Authentication: "authenticator", "Client attributes init": "client attribute", External: "external registry", File: "log file",
    "Headers template": "header", "Properties template": "property", Match: "condition", QoS: "QoS rule", Republish: "republish action", Retain: "retain rule",
    Rewrite: "rewrite rule", "Shared subscription group": "group", "Static client IDs": "node", "Topic mapping": "topic mapping", "Topic metrics": "topic",
    "Topics sent down": "topic to send down", "Topics sent up": "topic to send up", "Kafka extra headers": "header", "Verify claims": "claim",
};

export function itemOf(title) {
    if (Object.hasOwn(ITEMS, title)) return ITEMS[title];
    if (!/[^su]s$/.test(title)) return "entry";
    return title.replace(/ies$/, "y").replace(/(?<=ss|x)es$|s$/, "").replace(/^[A-Z](?=[a-z]+\b)/, (first) => first.toLowerCase());
}

export function titleOf(name, { title, description = "" }) {
    return title ?? MEANINGS.find(([key, pattern]) => key === name && pattern.test(description))?.[2] ?? labelOf(name);
}
