"""PostgreSQL with Patroni. etcd runs on all three machines, and alone on the witness.

Patroni runs in synchronous mode, without which a failover loses acknowledged rows. Its timers and those of etcd are the defaults.
"""

import io
import json
import select
import urllib.request
from pathlib import Path

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ

from cluster import QUERY_TIMEOUT_SECONDS, TIME, Cluster, timestamp_text
from machines import ADDRESS, HOSTS, MACHINES, retry

# The defaults are 30, 10 and 10. These are the lowest values that Patroni's documentation allows.
SHORT_TIMERS_SECONDS = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3}
SHORT_WAL_SENDER_TIMEOUT = "5s"  # after which the master gives up a silent standby; PostgreSQL's default is 60 s

ETCD_COMMAND = """\
etcd --name {name} --data-dir etcd --initial-cluster {members} \\
    --listen-peer-urls http://{address}:2380 --initial-advertise-peer-urls http://{address}:2380 \\
    --listen-client-urls http://{address}:2379 --advertise-client-urls http://{address}:2379"""

# Process IDs repeat at each boot of a machine, so the file of an earlier boot could name a live process.
HOST_COMMAND = """\
if [ ! -e /run/booted ]; then
    touch /run/booted
    rm -f data/postmaster.pid
    {etcd} &
fi
{patroni} patroni.yml"""

SCHEMA = """
CREATE SCHEMA IF NOT EXISTS plant;
CREATE TABLE IF NOT EXISTS plant.readings (sensor int, ts timestamp, v float8, n bigint, PRIMARY KEY (sensor, ts))
"""


class Postgres(Cluster):
    user = "postgres"

    def command(self, name):
        members = ",".join(f"{member}=http://{address}:2380" for member, address in ADDRESS.items())
        etcd = ETCD_COMMAND.format(name=name, address=ADDRESS[name], members=members)
        return HOST_COMMAND.format(etcd=etcd, patroni=self.options.patroni) if name in HOSTS else etcd

    def configuration(self, host):
        """Return the settings of Patroni on a host."""
        shared = {"synchronous_mode": True, "postgresql": {"use_pg_rewind": True}}
        if self.options.short_timers:
            shared |= SHORT_TIMERS_SECONDS
            shared["postgresql"]["parameters"] = {"wal_sender_timeout": SHORT_WAL_SENDER_TIMEOUT}

        return {
            "scope": "site",
            "name": host,
            "restapi": {"listen": f"{ADDRESS[host]}:8008", "connect_address": f"{ADDRESS[host]}:8008"},
            "etcd3": {"hosts": [f"{address}:2379" for address in ADDRESS.values()]},
            "bootstrap": {"initdb": ["data-checksums"], "dcs": shared},  # pg_rewind needs the checksums
            "postgresql": {
                "listen": "0.0.0.0:5432",
                "connect_address": f"{ADDRESS[host]}:5432",
                "data_dir": str(self.machines.home(host) / "data"),
                "bin_dir": str(max(Path("/usr/lib/postgresql").glob("*/bin"))),
                "parameters": {"unix_socket_directories": "/run"},
                "pg_hba": ["host all all all trust", "host replication all all trust"],
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            },
        }

    def create(self, sensors):
        for host in HOSTS:
            (self.machines.home(host) / "patroni.yml").write_text(json.dumps(self.configuration(host)))  # JSON is YAML

        # etcd offers the API that Patroni uses only once it has seen all members.
        for name in MACHINES:
            self.start(name)
        retry("the table", lambda: self.query(self.master(), SCHEMA))

    def hosts_by_role(self):
        """Return the roles that Patroni has recorded in etcd."""
        with urllib.request.urlopen(f"http://{ADDRESS['a']}:8008/cluster", timeout=QUERY_TIMEOUT_SECONDS) as response:
            return {member["role"]: member["name"] for member in json.load(response)["members"]}

    def is_healthy(self):
        if set(self.hosts_by_role()) != {"leader", "sync_standby"}:
            return False
        return self.query(self.master(), "SELECT state FROM pg_stat_replication WHERE sync_state = 'sync'") == [("streaming",)]

    def master(self):
        return self.hosts_by_role()["leader"]

    def connect(self, name, timeout=None):
        return Connection(ADDRESS[name], timeout)


class Connection:
    """A connection of libpq. Only its asynchronous mode allows a short timeout, and only the other mode allows COPY."""

    def __init__(self, address, timeout):
        self.timeout = timeout
        self.is_prepared = False

        self.connection = psycopg2.connect(
            host=address,
            dbname="postgres",
            user="postgres",
            sslmode="disable",
            gssencmode="disable",
            options="-c client_connection_check_interval=500",  # or abandoned attempts would use up max_connections
            async_=timeout is not None,
        )
        if timeout is None:
            self.connection.autocommit = True
        self.wait()
        self.cursor = self.connection.cursor()

    def wait(self):
        """In asynchronous mode, wait until the current operation has finished."""
        while self.timeout is not None and (state := self.connection.poll()) != POLL_OK:
            poller = select.poll()
            poller.register(self.connection, select.POLLIN if state == POLL_READ else select.POLLOUT)
            if not poller.poll(self.timeout * 1000):
                raise TimeoutError("PostgreSQL did not respond")

    def query(self, sql):
        self.cursor.execute(sql)
        self.wait()
        return self.cursor.fetchall() if self.cursor.description else []

    def insert(self, sensor, n):
        if not self.is_prepared:
            self.query("PREPARE add AS INSERT INTO plant.readings VALUES ($1, $2, $3, $4)")
            self.is_prepared = True
        self.query(f"EXECUTE add ({sensor}, '{timestamp_text(n)}', 1.5, {n})")

    def upsert(self, sensor, n):
        # DO NOTHING would acknowledge a repeated row without waiting for the standby.
        row = f"({sensor}, '{timestamp_text(n)}', 1.5, {n})"
        self.query(f"INSERT INTO plant.readings VALUES {row} ON CONFLICT (sensor, ts) DO UPDATE SET n = excluded.n")

    def format_batch(self, values):
        return "".join(f"{sensor}\t{TIME}\t{v}\t0\n" for sensor, v in values.items())

    def insert_batch(self, text, n):
        rows = text.replace(TIME, timestamp_text(n))
        self.cursor.copy_expert("COPY plant.readings FROM STDIN", io.StringIO(rows), size=len(rows))

    def close(self):
        self.connection.close()
