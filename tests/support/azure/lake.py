"""A storage account on Azurite, and readers of what the broker wrote to it.

    lake = Lake.of(cloud)
    conf = lake.action("plant", parquet({"seq": "long"}, "max_records = 100"))    # connector, action, rule and container
    files = lake.download("plant")
    lake.readers.duckdb(f"SELECT count(*) AS n FROM read_parquet({files})")
"""
import gzip
import json
import tempfile
from functools import cache, cached_property

from support.azure.cloud import trust
from support.nodes.data_path import action


def avro_record(fields, name="reading"):
    return {"type": "record", "name": name, "fields": [{"name": key, "type": kind} for key, kind in fields.items()]}


def aggregated(container, limits):
    """Action parameters. No test may depend on the hour at which it runs, so the default interval is ten years."""
    return f"mode = aggregated, aggregation {{ time_interval = 3650d, container {{ {container} }}, {limits} }}"


def parquet(fields, limits, options=""):
    schema = json.dumps(fields if "fields" in fields else avro_record(fields))
    return aggregated(f'type = parquet, schema {{ type = avro_inline, def = """{schema}""" }}\n{options}', limits)


class Lake:
    def __init__(self, cloud):
        self.cloud = cloud
        self.azurite = cloud.node.start("azurite.js", folder=cloud.folder)
        self.port, self.account, self.key = self.azurite.port, self.azurite.account, self.azurite.key

    @staticmethod
    @cache
    def of(cloud):
        """A Node host has one Azurite."""
        return Lake(cloud)

    @cached_property
    def readers(self):
        return self.cloud.node.start("lake_readers.js")

    def fault_proxy(self):
        return self.cloud.node.start("fault_proxy.js", upstream=f"https://127.0.0.1:{self.port}")

    def connector(self, credential=None, port=None):
        """The settings of a connector; by default with the Shared Key."""
        credential = credential or f'account_key = "{self.key}"'
        return f'account_name = {self.account}, endpoint = "https://127.0.0.1:{port or self.port}/{self.account}", {trust()}\n{credential}'

    def action(self, name, parameters, *, kind="azure_data_lake", connector=None, options="", select="payload.seq AS seq"):
        """Writes what is published to NAME/# into a new container of that name."""
        self.azurite.createContainer(name)
        return action(kind, name, connector or self.connector(), f"container = {name}, {parameters}", options, select)

    def blobs(self, container, prefix=""):
        """[{name, size, tier, type, metadata}], by name."""
        return self.azurite.list(container, prefix)

    def read(self, container, name):
        return bytes.fromhex(self.azurite.read(container, name))

    def download(self, container, prefix=""):
        """Returns the paths of the files, in a new folder."""
        return self.azurite.download(container, prefix, tempfile.mkdtemp(dir=self.cloud.folder))

    def json_lines(self, container):
        """The records of each gzip blob."""
        return [[json.loads(line) for line in gzip.decompress(self.read(container, blob["name"])).splitlines()]
                for blob in self.blobs(container)]

    def sequence(self, container):
        """The field `seq` of all records."""
        return [record["seq"] for records in self.json_lines(container) for record in records]
