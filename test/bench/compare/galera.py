"""MariaDB with Galera, whose arbitrator garbd is the witness. Both hosts accept writes."""

import pymysql

from cluster import TIME, Cluster, timestamp_text
from machines import ADDRESS, HOSTS, retry, run

GROUP = "gcomm://" + ",".join(ADDRESS.values())

SHORT_TIMERS = [
    "evs.keepalive_period=PT0.3S",
    "evs.inactive_check_period=PT0.2S",
    "evs.suspect_timeout=PT1S",
    "evs.inactive_timeout=PT3S",
    "evs.install_timeout=PT3S",
    "gmcast.peer_timeout=PT0.5S",  # until packets are relayed around a cut link
]

CONFIGURATION = """\
[mysqld]
datadir = {home}/data
tmpdir = {home}
socket = /run/mariadb.sock
pid_file = /run/mariadb.pid
skip_name_resolve
skip_grant_tables
max_connect_errors = 1000000

binlog_format = ROW
innodb_autoinc_lock_mode = 2
innodb_flush_log_at_trx_commit = 1

wsrep_on = ON
wsrep_provider = /usr/lib/galera/libgalera_smm.so
wsrep_provider_options = '{timers}'
wsrep_cluster_name = site
wsrep_cluster_address = {group}
wsrep_node_name = {name}
wsrep_node_address = {address}
wsrep_slave_threads = 4
wsrep_sst_method = rsync
"""

# Like MariaDB's systemd unit, recover the last committed position before the start.
SERVER_COMMAND = """\
mkdir -p data
server="mariadbd --defaults-file=$HOME/my.cnf"
if [ -e bootstrap ]; then
    rm bootstrap
    $server --wsrep-new-cluster
elif [ -e data/grastate.dat ]; then
    $server --wsrep-start-position=$($server --wsrep-recover 2>&1 | sed -n 's/.*Recovered position: *//p')
else
    $server
fi"""

HEALTHY = {"wsrep_cluster_size": "3", "wsrep_cluster_status": "Primary", "wsrep_local_state_comment": "Synced"}


class Galera(Cluster):
    user = "mysql"

    def timers(self):
        return ";".join(SHORT_TIMERS) if self.options.short_timers else ""

    def command(self, name):
        if name == "w":
            return f"garbd --group site --address {GROUP} --workdir $HOME --options 'base_host={ADDRESS[name]};{self.timers()}'"
        return SERVER_COMMAND

    def create(self, sensors):
        for host in HOSTS:
            home = self.machines.home(host)
            text = CONFIGURATION.format(home=home, name=host, address=ADDRESS[host], group=GROUP, timers=self.timers())
            (home / "my.cnf").write_text(text)

        first = self.machines.home("a")
        run("mariadb-install-db", f"--defaults-file={first}/my.cnf", "--user=mysql", "--wsrep-on=OFF", "--skip-test-db")
        (first / "bootstrap").touch()
        self.start("a")
        retry("the first host", lambda: self.query("a", "CREATE DATABASE IF NOT EXISTS plant"))
        self.query("a", "CREATE TABLE plant.readings (sensor INT, ts DATETIME(3), v DOUBLE, n BIGINT, PRIMARY KEY (sensor, ts))")

        self.start("b")
        retry("the second host", lambda: self.count("b") == 0)
        self.start("w")

    def is_healthy(self):
        return all(HEALTHY.items() <= set(self.query(host, "SHOW STATUS LIKE 'wsrep%'")) for host in HOSTS)

    def master(self):
        return "a"  # clients that write to one host avoid certification conflicts

    def connect(self, name, timeout=None):
        return Connection(ADDRESS[name], timeout)


class Connection:
    """A connection of PyMySQL, with a transaction for each statement."""

    def __init__(self, address, timeout):
        self.connection = pymysql.connect(
            host=address,
            user="root",
            autocommit=True,
            ssl_disabled=True,
            connect_timeout=timeout or 10,
            read_timeout=timeout,
            write_timeout=timeout,
        )
        self.cursor = self.connection.cursor()

    def query(self, sql):
        self.cursor.execute(sql)
        return self.cursor.fetchall()

    def insert(self, sensor, n):
        self.query(f"INSERT INTO plant.readings VALUES ({sensor}, '{timestamp_text(n)}', 1.5, {n})")

    def upsert(self, sensor, n):
        self.query(f"REPLACE INTO plant.readings VALUES ({sensor}, '{timestamp_text(n)}', 1.5, {n})")

    def format_batch(self, values):
        return "INSERT INTO plant.readings VALUES " + ",".join(f"({sensor},'{TIME}',{v},0)" for sensor, v in values.items())

    def insert_batch(self, text, n):
        self.query(text.replace(TIME, timestamp_text(n)))

    def close(self):
        self.connection.close()
