"""PostgreSQL with pg_auto_failover, whose monitor is the witness.

All settings are those of pg_autoctl: fsync and synchronous_commit are on, and the standby is synchronous.
"""

import io
import select
from pathlib import Path

import psycopg2
from psycopg2.extensions import POLL_OK, POLL_READ

from cluster import TIME, Cluster, timestamp_text
from machines import ADDRESS, NETWORK, retry

SHORT_MONITOR_TIMERS_MS = {
    "health_check_period": 1000,
    "health_check_timeout": 1000,
    "health_check_retry_delay": 500,
    "node_considered_unhealthy_timeout": 4000,
    "primary_demote_timeout": 6000,
}
SHORT_PARTITION_TIMEOUT_SECONDS = 4

# Process IDs repeat at each boot of a machine, so the file of an earlier boot could name a live process.
COMMAND = """\
export PGDATA=$HOME/data XDG_RUNTIME_DIR=/run/postgresql
[ -e /run/postgresql ] || {{ mkdir /run/postgresql; rm -f data/postmaster.pid; }}
[ -e created ] || {{ {create} && touch created; }}
pg_autoctl run"""

SCHEMA = """
CREATE SCHEMA IF NOT EXISTS plant;
CREATE TABLE IF NOT EXISTS plant.readings (sensor int, ts timestamp, v float8, n bigint, PRIMARY KEY (sensor, ts))
"""


class Postgres(Cluster):
    user = "postgres"

    def command(self, name):
        pg_ctl = max(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"))
        options = f"--hostname {ADDRESS[name]} --pgport 5432 --auth trust --no-ssl --pgctl {pg_ctl}"

        if name == "w":
            steps = [f"pg_autoctl create monitor {options}"]
            timers = [f"echo pgautofailover.{key}={ms} >> data/postgresql.conf" for key, ms in SHORT_MONITOR_TIMERS_MS.items()]
        else:
            monitor = f"postgres://autoctl_node@{ADDRESS['w']}/pg_auto_failover"
            steps = [f"pg_autoctl create postgres {options} --name {name} --monitor {monitor}"]
            timers = [f"pg_autoctl config set timeout.network_partition_timeout {SHORT_PARTITION_TIMEOUT_SECONDS}"]

        steps.append(f"echo host all all {NETWORK} trust >> data/pg_hba.conf")
        if self.options.short_timers:
            steps += timers
        return COMMAND.format(create=" && ".join(steps))

    def create(self, sensors):
        self.boot_new("w", expected_states={})
        self.boot_new("a", expected_states={"a": "single"})
        retry("the table", lambda: self.query("a", SCHEMA))
        self.boot_new("b", expected_states={"a": "primary", "b": "secondary"})

    def boot_new(self, name, expected_states):
        """Start a machine for the first time, and wait until the monitor has these states."""
        self.start(name)
        retry(f"pg_autoctl create on {name}", (self.machines.home(name) / "created").exists)
        retry(f"the states {expected_states}", lambda: self.states() == expected_states)

    def states(self):
        """Return the monitor's state of each host, or None for a host in transition."""
        rows = self.query("w", "SELECT nodename, reportedstate, goalstate FROM pgautofailover.node")
        return {host: reported if reported == goal else None for host, reported, goal in rows}

    def is_healthy(self):
        if set(self.states().values()) != {"primary", "secondary"}:
            return False

        [[reachable]] = self.query("w", "SELECT bool_and(health = 1) FROM pgautofailover.node")
        standbys = self.query(self.master(), "SELECT state FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')")
        return reachable and standbys == [("streaming",)]

    def master(self):
        [host] = [host for host, state in self.states().items() if state == "primary"]
        return host

    def connect(self, name, timeout=None):
        return Connection(ADDRESS[name], "pg_auto_failover" if name == "w" else "postgres", timeout)


class Connection:
    """A connection of libpq. Only its asynchronous mode allows a short timeout, and only the other mode allows COPY."""

    def __init__(self, address, database, timeout):
        self.timeout = timeout
        self.is_prepared = False

        self.connection = psycopg2.connect(
            host=address,
            dbname=database,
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
