// An OPC UA server on node-opcua that is laid out like an S7-1500. plc.py starts it in the Node host (../azure/host.js).
//
// A variable is named by its path, such as Line.Speed, and has the address ns=3;s="Line"."Speed". It reports every change, whatever
// the sampling interval, so that a test knows which values a client must get.
'use strict';
const fs = require('fs');
const path = require('path');
const ua = require('node-opcua');
const { ADD_IN, SIEMENS, nodeSet } = require('./s7_types.js');

const { AttributeIds, DataType, StatusCodes, VariantArrayType } = ua;

function identifierOf(name) {
    return name.split('.').map(part => `"${part}"`).join('.');
}

// node-opcua takes 64-bit integers as two halves. They are given as text, because JSON would round them.
function halves(text) {
    const bits = BigInt.asUintN(64, BigInt(text));

    return [Number(bits >> 32n), Number(bits & 0xffffffffn)];
}

class Plc {
    constructor(server) {
        this.server = server;
        this.space = server.engine.addressSpace;
        this.namespace = this.space.getNamespace(SIEMENS);
        this.port = server.endpoints[0].port;
        this.nodes = new Map();
        this.timers = new Map();
        this.counts = new Map();
        this.callsOf = new Map();
        this.watches = new Map();
        this.requestsOf = {};
        this.faults = {};
        this.nodes.set('', this.namespace.addObject({ browseName: 'PLC', nodeId: 's=PLC', organizedBy: this.space.rootFolder.objects }));
        this.mode = this.namespace.addVariable({ browseName: 'OperatingMode', nodeId: 's=OperatingMode', dataType: 'Int32' });
        this.setMode(8);
        server.on('request', request => {
            const name = request.schema.name.replace('Request', '');

            this.requestsOf[name] = (this.requestsOf[name] ?? 0) + 1;
        });
        this.space.installAlarmsAndConditionsService();
        this.interceptRequests();
    }

    interceptRequests() {
        const intercept = (name, handler) => {
            const original = this.server[name].bind(this.server);

            this.server[name] = (message, channel) => handler(message.request, status => {
                channel.send_response('MSG', new ua.ServiceFault({ responseHeader: { serviceResult: status } }), message);
                return true;
            }) || original(message, channel);
        };

        intercept('_on_CreateMonitoredItemsRequest', (request, refuse) => {
            if (request.itemsToCreate.length > (this.faults.itemsPerCall ?? Infinity))
                return refuse(StatusCodes.BadTooManyOperations);
            for (const item of request.itemsToCreate) {
                if (this.space.findNode(item.itemToMonitor.nodeId)?.minimumSamplingInterval === 0)
                    item.requestedParameters.samplingInterval = 0;
            }
        });
        intercept('_on_ReadRequest', (request, refuse) => {
            if (request.nodesToRead.length > (this.faults.itemsPerCall ?? Infinity))
                return refuse(StatusCodes.BadTooManyOperations);
            for (const item of request.nodesToRead) {
                if (this.faults.noDefinitions && item.attributeId === AttributeIds.DataTypeDefinition)
                    item.attributeId = AttributeIds.Executable;    // which a data type lacks
            }
        });
        intercept('_on_RepublishRequest', (_, refuse) => this.faults.noRepublish && refuse(StatusCodes.BadMessageNotAvailable));
        intercept('_on_WriteRequest', () => this.faults.ignoreWrites);
    }

    placeOf(name) {
        const parts = name.split('.');
        const above = parts.slice(0, -1).join('.');

        if (!this.nodes.has(above))
            this.nodes.set(above, this.namespace.addObject(this.placeOf(above)));
        return { browseName: { name: parts.at(-1), namespaceIndex: this.namespace.index }, componentOf: this.nodes.get(above),
            nodeId: new ua.NodeId(ua.NodeIdType.STRING, identifierOf(name), this.namespace.index) };
    }

    typeOf(name) {
        if (name.startsWith('AddIn_'))
            return this.space.findDataType(name.slice('AddIn_'.length), this.space.getNamespaceIndex(ADD_IN));
        return this.space.findDataType(name, this.namespace.index) ?? this.space.findDataType(name);
    }

    scalarOf(type, builtIn, value) {
        switch (builtIn) {
        case DataType.Int64:
        case DataType.UInt64:
            return halves(value);
        case DataType.Float:
        case DataType.Double:
            return Number(value);    // also "NaN"
        case DataType.DateTime:
            return new Date(value);
        case DataType.ByteString:
            return Buffer.from(value, 'hex');
        case DataType.ExtensionObject:
            return this.space.constructExtensionObject(type, value);
        default:
            return value;
        }
    }

    variantOf(node, value) {
        const dataType = node.getBasicDataType();
        const scalar = element => this.scalarOf(node.dataTypeObj, dataType, element);

        if (node.valueRank < 1)
            return { dataType, arrayType: VariantArrayType.Scalar, value: scalar(value) };
        return { dataType, value: value.map(scalar), arrayType: node.valueRank > 1 ? VariantArrayType.Matrix : VariantArrayType.Array,
            dimensions: node.valueRank > 1 ? node.arrayDimensions : undefined };
    }

    // `type` is a built-in type or one of s7_types.js. A matrix is a flat list, with `dimensions`. With `sampling` (ms), the variable
    // is sampled, and no faster than that. `members`: a structure's fields are variables too.
    add(name, type, value, { dimensions, readOnly, sampling = 0, members } = {}) {
        if (this.nodes.has(name))    // the test is being repeated
            this.space.deleteNode(this.nodes.get(name));
        const access = readOnly ? 'CurrentRead' : 'CurrentRead | CurrentWrite';
        const node = this.namespace.addVariable({ ...this.placeOf(name), dataType: this.typeOf(type), minimumSamplingInterval: sampling,
            valueRank: dimensions?.length ?? (Array.isArray(value) ? 1 : -1), arrayDimensions: dimensions, accessLevel: access,
            userAccessLevel: access });

        this.nodes.set(name, node);
        this.set(name, value);
        for (const [field, fieldType] of Object.entries(members ?? {}))
            this.add(`${name}.${field}`, fieldType, value[field]);
    }

    // Gives the namespaces behind the CPU's own these URIs, and their variable i=6001 these values, as a restart of the server might.
    // Returns the index of the first.
    arrangeNamespaces(values) {
        this.spares ??= [0, 1].map(i => this.space.registerNamespace(`urn:spare:${i}`).addVariable({ browseName: 'Value', nodeId: 'i=6001',
            dataType: 'Int32', minimumSamplingInterval: 0 }));
        Object.entries(values).forEach(([uri, value], i) => {
            this.spares[i].namespace.namespaceUri = uri;
            this.spares[i].setValueFromSource({ dataType: DataType.Int32, value });
        });
        this.closeSessions();
        return this.spares[0].namespace.index;
    }

    namespaceValues() {
        return Object.fromEntries(this.spares.map(node => [node.namespace.namespaceUri, node.readValue().value.value]));
    }

    // The node keeps its ID.
    rename(name, browseName) {
        this.nodes.get(name).browseName.name = browseName;
    }

    // 4 is STOP, and 8 is RUN.
    setMode(value) {
        this.mode.setValueFromSource({ dataType: DataType.Int32, value });
    }

    // Announces the change with the variable's next value.
    setUnit(name, text, isAnnounced = true) {
        const node = this.nodes.get(name);
        const unit = node.getPropertyByName('EngineeringUnits') ?? this.namespace.addVariable({ propertyOf: node, dataType: 'EUInformation',
            browseName: { name: 'EngineeringUnits', namespaceIndex: 0 } });

        unit.setValueFromSource({ dataType: DataType.ExtensionObject, value: this.space.constructExtensionObject(unit.dataTypeObj, { displayName: { text } }) });
        if (isAnnounced) node.semantic_version++;
    }

    // The subscriptions hear of it only with the next set().
    changeType(name, type) {
        const node = this.nodes.get(name);

        node.dataType = this.typeOf(type).nodeId;
        node._basicDataType = undefined;
    }

    // Gives the definition of the variable's structure these names, and announces that with the next value.
    renameFields(name, fields) {
        const node = this.nodes.get(name);
        const type = node.dataTypeObj;

        type.readAttribute = (context, attribute) => {
            const result = Object.getPrototypeOf(type).readAttribute.call(type, context, attribute);

            if (attribute === AttributeIds.DataTypeDefinition)
                result.value.value.fields.forEach((field, i) => Object.assign(field, { name: fields[i] }));
            return result;
        };
        node.semantic_version++;
    }

    addMany(names, type, value) {
        names.forEach(name => this.add(name, type, value));
    }

    set(name, value, status = 'Good', unixMs = Date.now()) {
        const node = this.nodes.get(name);

        node.setValueFromSource(this.variantOf(node, value), StatusCodes[status], new Date(unixMs));
    }

    // In the order of the object, with no request between them.
    setEach(values) {
        Object.entries(values).forEach(([name, value]) => this.set(name, value));
    }

    // Notes each write of a client to these numbers or booleans in a folder, for takeWrites().
    watchWrites(folder, tags) {
        const watch = { writes: [], wake: () => {} };

        this.watches.set(folder, watch);
        for (const tag of tags) {
            const node = this.nodes.get(`${folder}.${tag}`);
            const original = node.writeAttribute.bind(node);

            node.writeAttribute = (context, what, done) => {
                watch.writes.push([tag, Number(what.value.value.value), (performance.timeOrigin + performance.now()) / 1000]);
                setImmediate(watch.wake);
                return original(context, what, done);
            };
        }
    }

    // [tag, value, Unix seconds] of each write since the last call. It waits for the first.
    async takeWrites(folder, timeoutMs) {
        const watch = this.watches.get(folder);

        if (watch.writes.length === 0)
            await new Promise(resolve => setTimeout(watch.wake = resolve, timeoutMs));
        return watch.writes.splice(0);
    }

    // Within one publishing cycle. With `unixMs`, each value's time is that plus the value.
    setAll(name, values, unixMs) {
        values.forEach(value => this.set(name, value, 'Good', unixMs && unixMs + value));
    }

    // Whether a message that no client has acknowledged has this value of the variable.
    hasSent(name, value) {
        return this.subscriptions().some(subscription => {
            const item = [...subscription.getMonitoredItems().serverHandles].map(id => subscription.getMonitoredItem(id))
                .find(candidate => candidate.node === this.nodes.get(name));

            return subscription.getAvailableSequenceNumbers().map(number => subscription.getMessageForSequenceNumber(number))
                .flatMap(message => message.notificationData).flatMap(data => data.monitoredItems ?? [])
                .some(change => change.clientHandle === item?.clientHandle && change.value.value.value === value);
        });
    }

    // The value as node-opcua's JSON, with typed arrays as lists.
    get(name) {
        const { value } = this.nodes.get(name).readValue().value;

        return ArrayBuffer.isView(value) ? Array.from(value) : value;
    }

    // Sets the variables to 1, 2, 3 ..., one step in each period, until stopCounting(key) returns the last value.
    startCounting(key, names, periodMs) {
        this.timers.set(key, setInterval(() => {
            this.counts.set(key, this.count(key) + 1);
            names.forEach(name => this.set(name, this.count(key)));
        }, periodMs));
    }

    count(key) {
        return this.counts.get(key) ?? 0;
    }

    stopCounting(key) {
        clearInterval(this.timers.get(key));
        return this.count(key);
    }

    // A method that takes a Name and a Count, and returns twice the count. A negative count is refused.
    addMethod(name) {
        const { componentOf, ...place } = this.placeOf(name);
        const method = this.namespace.addMethod(componentOf, { ...place,
            inputArguments: [{ name: 'Name', dataType: DataType.String }, { name: 'Count', dataType: DataType.Int16 }],
            outputArguments: [{ name: 'Total', dataType: DataType.Int32 }] });

        this.callsOf.set(name, []);
        method.bindMethod((input, _, done) => {
            this.callsOf.get(name).push(input.map(argument => argument.value));
            done(null, input[1].value < 0 ? { statusCode: StatusCodes.BadInvalidState } :
                { statusCode: StatusCodes.Good, outputArguments: [{ dataType: DataType.Int32, value: 2 * input[1].value }] });
        });
    }

    calls(name) {
        return this.callsOf.get(name);
    }

    // Raises or clears an alarm. Its source is the object above it.
    alarm(name, active, message, severity = 700) {
        if (!this.nodes.has(name)) {
            const { componentOf: source, ...place } = this.placeOf(name);

            if (!source.eventNotifier) {
                source.setEventNotifier(1);
                this.space.rootFolder.objects.server.addReference({ referenceType: 'HasEventSource', nodeId: source });
            }
            this.nodes.set(name, this.namespace.instantiateAlarmCondition('AlarmConditionType', { ...place, componentOf: source,
                conditionSource: source, conditionName: place.browseName.name, inputNode: ua.NodeId.nullNodeId }));
        }
        const alarm = this.nodes.get(name);

        alarm.currentBranch().setActiveState(active);
        alarm.currentBranch().setAckedState(false);
        alarm.raiseNewCondition({ message, severity, quality: StatusCodes.Good, retain: active });
    }

    // itemsPerCall (a limit that the server does not announce), noDefinitions, noRepublish, ignoreWrites, itemsPerSubscription, items,
    // and keyLifetimeMs for new secure channels.
    setFaults(faults) {
        this.faults = faults;
        this.server.endpoints[0].defaultSecureTokenLifetime = faults.keyLifetimeMs ?? 600000;
        this.server.engine.serverCapabilities.maxMonitoredItems = faults.items ?? 100000;
        this.server.engine.serverCapabilities.maxMonitoredItemsPerSubscription = faults.itemsPerSubscription ?? 1000;
    }

    sessions() {
        return Object.values(this.server.engine._sessions);
    }

    subscriptions() {
        return this.sessions().flatMap(session => session.publishEngine.subscriptions);
    }

    // What a restart of the CPU does to its clients.
    closeSessions() {
        this.sessions().forEach(session => this.server.engine.closeSession(session.authenticationToken, true, 'Forcing'));
    }

    // The subscriptions send nothing any more, not even keep-alives, while their sessions go on answering.
    silenceSubscriptions() {
        this.subscriptions().forEach(subscription => {
            subscription._stop_timer();
            subscription._tick = subscription.process_subscription = () => {};
        });
    }

    // How many sets of keys the secure channel of the first session has had.
    keyCount() {
        return this.sessions()[0]?.channel?.securityTokenCount ?? 0;
    }

    sendChainForSessions(sends) {
        this.server.sendCertificateChainInCreateSession = sends;
    }

    trustClients(all) {
        if (all)
            delete this.server.serverCertificateManager.checkCertificate;
        else
            this.server.serverCertificateManager.checkCertificate = async () => StatusCodes.BadCertificateUntrusted;
    }

    state() {
        return { requests: this.requestsOf,
            sessions: this.sessions().map(session => ({ client: session.clientDescription.applicationUri, name: session.sessionName,
                policy: session.channel?.securityPolicy.split('#')[1], mode: ua.MessageSecurityMode[session.channel?.securityMode] })),
            subscriptions: this.subscriptions().map(subscription => ({ items: subscription.monitoredItemCount,
                unacknowledged: subscription.getAvailableSequenceNumbers().length })) };
    }
}

exports.start = async ({ folder, port, certificate, key, users }) => {
    const pki = path.join(folder, 'pki');

    fs.mkdirSync(path.join(pki, 'own/private'), { recursive: true });
    fs.copyFileSync(key, path.join(pki, 'own/private/private_key.pem'));    // or node-opcua would generate one
    fs.writeFileSync(path.join(folder, 's7.xml'), nodeSet);
    const manager = new ua.OPCUACertificateManager({ rootFolder: pki, automaticallyAcceptUnknownCertificate: true, disableFileWatchers: true });
    const server = new ua.OPCUAServer({
        host: '127.0.0.1', port, hostname: 'plc.invalid',    // like a CPU behind NAT, it announces an address that nobody reaches
        certificateFile: certificate, privateKeyFile: key, serverCertificateManager: manager, userCertificateManager: manager,
        serverInfo: { applicationUri: 'urn:SIMATIC.S7-1500.OPC-UA.Application:PLC_1' },
        nodeset_filename: [ua.nodesets.standard, path.join(folder, 's7.xml')],
        securityPolicies: ['None', 'Basic256Sha256', 'Aes128_Sha256_RsaOaep', 'Aes256_Sha256_RsaPss', 'Basic256'].map(name => ua.SecurityPolicy[name]),
        userManager: { isValidUser: (name, password) => users[name] === password },
        maxConnectionsPerEndpoint: 100,
        sendCertificateChainInCreateSession: true,
        serverCapabilities: { minSupportedSampleRate: 0, maxSessions: 64, maxSubscriptionsPerSession: 20, maxMonitoredItemsPerSubscription: 1000,
            operationLimits: { maxMonitoredItemsPerCall: 1000, maxNodesPerRead: 1000, maxNodesPerBrowse: 1000 } },
    });

    await server.start();
    return new Plc(server);
};
