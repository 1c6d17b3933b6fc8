"""A pair of tnode with its arbitrator. All settings are defaults."""

import base64
import contextlib
import json
import re
import socket

from cluster import QUERY_TIMEOUT_SECONDS, TIME, Cluster, timestamp_ms
from machines import ADDRESS, HOSTS, retry, run

PASSWORD = "compare-pw1"
CREDENTIALS = base64.b64encode(f"root:{PASSWORD}".encode()).decode()
TABLES_PER_STATEMENT = 250

CONFIGURATION = """\
firstEp     {a}:6030
secondEp    {b}:6030
arbitrator  {w}:6042
fqdn        {address}
dataDir     {home}/data
logDir      {home}/log
defaultPassword 1
"""


class Tnode(Cluster):
    def command(self, name):
        if name == "w":
            return f"{self.options.bin}/tarbitrator -p 6042 --data-dir $HOME/data"
        return f"{self.options.bin}/tnode start -c $HOME/tnode.cfg"

    def create(self, sensors):
        for host in HOSTS:
            home = self.machines.home(host)
            (home / "tnode.cfg").write_text(CONFIGURATION.format(**ADDRESS, address=ADDRESS[host], home=home))

        self.start("w")
        self.start("a")
        shell = [f"{self.options.bin}/tnode", "sql", "-c", self.machines.home("a") / "tnode.cfg"]
        retry("the first host", lambda: run(*shell, "-s", f"ALTER USER root PASS '{PASSWORD}'"))

        self.start("b")
        join = retry("the second host", lambda: re.findall(r"CREATE DNODE '.*?' PROOF '.*?'", self.machines.log("b").read_text())[0])
        retry("its admission", lambda: run(*shell, "-s", join))

        statements = [
            "CREATE DATABASE IF NOT EXISTS plant REPLICA 2 VGROUPS 1",
            "CREATE STABLE IF NOT EXISTS plant.readings (ts TIMESTAMP, v DOUBLE, n BIGINT) TAGS (sensor INT)",
        ]
        tables = [f"IF NOT EXISTS plant.s{sensor} USING plant.readings TAGS ({sensor})" for sensor in range(sensors)]
        for first in range(0, sensors, TABLES_PER_STATEMENT):
            statements.append("CREATE TABLE " + " ".join(tables[first : first + TABLES_PER_STATEMENT]))
        for statement in statements:
            retry(statement[:40], lambda: self.query("a", statement))

    def show(self, host, what):
        """Return the rows of a SHOW statement as dictionaries."""
        with contextlib.closing(self.connect(host, QUERY_TIMEOUT_SECONDS)) as connection:
            result = connection.post(f"SHOW {what}")
        names = [column[0] for column in result["column_meta"]]
        return [dict(zip(names, row)) for row in result["data"]]

    def is_healthy(self):
        for host in HOSTS:
            roles = sorted(mnode["role"] for mnode in self.show(host, "MNODES"))
            modes = [vgroup["mode"] for vgroup in self.show(host, "plant.VGROUPS")]
            states = {dnode["status"] for dnode in self.show(host, "DNODES")}
            if (roles, modes, states) != (["master", "slave"], ["sync"], {"ready"}):
                return False
        return True

    def master(self):
        [vgroup] = self.show("a", "plant.VGROUPS")
        dnode = vgroup["v1_dnode"] if vgroup["v1_status"] == "master" else vgroup["v2_dnode"]
        return HOSTS[dnode - 1]

    def connect(self, name, timeout=None):
        return Connection(ADDRESS[name], timeout)


class Connection:
    """SQL over HTTP. Python's http.client would take several times the CPU time of the other products' drivers."""

    def __init__(self, address, timeout):
        self.socket = socket.create_connection((address, 6041), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.responses = self.socket.makefile("rb")
        self.header = f"POST /rest/sql/plant HTTP/1.1\r\nHost: {address}\r\nAuthorization: Basic {CREDENTIALS}\r\n"

    def post(self, sql):
        self.socket.sendall(f"{self.header}Content-Length: {len(sql)}\r\n\r\n{sql}".encode("ascii"))
        result = json.loads(self.read_body())
        if result["code"] != 0:
            raise RuntimeError(result["desc"])
        return result

    def read_body(self):
        length = None
        while line := self.responses.readline().strip():
            if line.startswith(b"Content-Length:"):
                length = int(line.split()[1])
        if length is not None:
            return self.responses.read(length)

        # A long result is chunked. Each chunk ends with CRLF, and so does the empty last one.
        body = b""
        while length := int(self.responses.readline(), 16):
            body += self.responses.read(length + 2)[:-2]
        self.responses.readline()
        return body

    def query(self, sql):
        return self.post(sql)["data"]

    def insert(self, sensor, n):
        self.post(f"INSERT INTO s{sensor} VALUES ({timestamp_ms(n)}, 1.5, {n})")

    upsert = insert  # a row replaces one with the same timestamp

    def format_batch(self, values):
        return "INSERT INTO " + " ".join(f"s{sensor} VALUES ({TIME},{v},0)" for sensor, v in values.items())

    def insert_batch(self, text, n):
        self.post(text.replace(TIME, str(timestamp_ms(n))))

    def close(self):
        self.responses.close()
        self.socket.close()
