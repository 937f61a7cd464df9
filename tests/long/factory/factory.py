"""Builds the factory: certificates, the lake and the hubs, the cluster, its balancer and the sites."""
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from long.factory import configuration, devices
from long.factory.brokers import Node, Site
from long.factory.certificates import Issuer
from long.factory.hubs import Hubs
from long.factory.lake import Lake
from long.factory.options import MOST_NODES, VOLUME_MIB
from long.factory.proxies import Balancer, Egress
from support.azure.cloud import Cloud
from support.faults import network
from support.faults.volume import small_volume_at
from support.nodes.api import Api, basic
from support.nodes.cluster import Cluster
from support.nodes.ports import free_port

LINK_PORT = 4370


class Factory(ExitStack):
    """Where the machine allows it, the whole factory is in a network namespace without a route out, and each node in its own.

    nodes: the members. spare: a further node that faults may add, or None. machines: both."""

    def __init__(self, options, folder):
        super().__init__()
        self.options, self.folder = options, folder
        self.network = self.lake = self.hubs = None
        self.egresses, self.sites, self.lines = [], [], {}

    def __enter__(self):
        try:
            self._build()
        except BaseException:
            self.close()
            raise
        return self

    def _build(self):
        if network.possible():
            self.enter_context(self.enter_context(network.Network(1)).hosts[0])
        self.ca, self.link_ca = Issuer(self.folder, "plant-ca"), Issuer(self.folder, "link-ca")
        self.api_key_file = self.folder / "api-keys"
        self.api_key_file.write_text(":".join(configuration.API_KEY) + "\n")
        if self.options.has_lake:
            cloud = self.enter_context(Cloud(isolated=False))
            self.lake, self.hubs = Lake(cloud), Hubs(cloud)
            self.callback(self.hubs.close)
        self.starters = self.enter_context(ThreadPoolExecutor(MOST_NODES + self.options.sites))    # a process dies with its thread
        self._build_cluster()
        self.balancer = self.enter_context(Balancer(self.machines))
        for name in self.options.site_names:
            self._build_site(name)
        if self.lake and self.sites:
            self.lines = devices.build(self)
        self.brokers = [*self.machines, *self.sites]

    def _build_cluster(self):
        members = self.options.nodes
        count = min(members + 1, MOST_NODES)
        if network.possible(2):
            self.network = self.enter_context(network.Network(count))
        addresses = self.network and [f"{host.address}:{LINK_PORT}" for host in self.network.hosts]
        cluster = Cluster(count, addresses=addresses, later=count - members + self.options.replicants, make=self._make_node, timeout_scale=1)
        self.machines, self.nodes = cluster.nodes, cluster.nodes[:members]
        self.spare = cluster.nodes[-1] if count > members else None

    def _make_node(self, number, cluster_conf):
        o, name = self.options, f"n{number + 1}"
        host = self.network and self.network.hosts[number]
        mqtt_port, http_port = free_port(), free_port()
        conf = cluster_conf + configuration.node(self, name, host.address if host else "127.0.0.1", mqtt_port, http_port)
        if o.nodes - o.replicants <= number < o.nodes:
            conf += "node.role = replicant\n"
        if self.lake:
            if host or not self.egresses:    # all nodes name one port, because their settings must be equal
                self.egresses.append(self.enter_context(Egress(host, self.lake.port, self.egresses and self.egresses[0].port)))
            conf += self.lake.conf(self.egresses[-1].port) + self.hubs.conf()
            for port in self.hubs.ports if host else ():    # Event Hubs names its own port to its clients
                self.enter_context(Egress(host, port, port))
        node = Node(name, conf, o.seed + number, host=host, mqtt_port=mqtt_port, http_port=http_port,
                    previous=o.previous if number < o.nodes else None)
        self._own(node)
        return node

    def _own(self, broker):
        self.callback(broker._discard)
        if self.options.has_small_volumes:
            self.enter_context(small_volume_at(broker.data_dir, VOLUME_MIB))

    def _build_site(self, name):
        line, mqtt_port = self.enter_context(Balancer(self.machines)), free_port()
        self.sites.append(Site(name, configuration.site(self, name, mqtt_port, line.port), self.options.seed, mqtt_port=mqtt_port, line=line,
                               program=self.options.previous or self.options.edge))
        self._own(self.sites[-1])

    def start(self, *brokers):
        """Returns when all have started. Nodes may wait for each other."""
        list(self.starters.map(lambda broker: broker.start(), brokers))

    @staticmethod
    def request(node, method, path, body=None):
        """A REST request with the API key. Raises one of NO_ANSWER."""
        with node.inside():
            return Api(node, basic(*configuration.API_KEY), timeout=5).request(method, path, body)
