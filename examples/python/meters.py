"""Writes ten readings at a time until you press Enter, and then reads them into pandas.

See tnode help data/clients#python.
"""

import os
import sys
import threading
import time
from datetime import datetime, timezone
from urllib.parse import quote

import pandas
import sqlalchemy
import taosws

hosts = [os.environ["TNODE_HOST1"], os.environ["TNODE_HOST2"]]
login = f"{os.environ['TNODE_USER']}:{quote(os.environ['TNODE_PASSWORD'], safe='')}"
ca = os.environ.get("TNODE_CA")
insert = None  # a prepared statement on hosts[0]


def connect():
    # A host that has lost power never answers. Keep read_timeout above your slowest statement.
    url = f"{login}@{hosts[0]}/plant?read_timeout=3&conn_timeout=3&conn_retries=0"
    if not ca:
        return taosws.connect(f"ws://{url}")
    # Without tls_mode, the driver accepts any certificate, even if it has tls_ca.
    return taosws.connect(f"wss://{url}&tls_mode=verify_identity&tls_ca={quote(ca)}")


def timestamp():
    """Returns the time as a date, which is right in every database. A number would have to be in its precision."""
    return datetime.now(timezone.utc).isoformat(timespec="milliseconds")


def prepare():
    connection = connect()
    connection.execute("CREATE STABLE IF NOT EXISTS meters (ts TIMESTAMP, volts DOUBLE) TAGS (site VARCHAR(16))")
    statement = connection.stmt2_statement()
    statement.prepare("INSERT INTO ? USING meters TAGS (?) VALUES (?, ?)")
    return statement


def write(now):
    """Returns when the readings are durable. They carry their own timestamp, so a retry stores them once."""
    global insert
    deadline = time.monotonic() + 60
    while True:
        try:
            insert = insert or prepare()
            insert.bind([reading(meter, now) for meter in range(10)])
            insert.execute()
            return
        except taosws.Error as error:
            if time.monotonic() > deadline:
                raise
            print("retrying:", error, file=sys.stderr)
            insert = None  # after a timeout, the driver would keep using the dead connection
            hosts.reverse()
            time.sleep(0.2)


def reading(meter, now):
    return taosws.stmt2_bind_param_view(
        table_name=f"meter{meter}",
        tags=[taosws.varchar_to_tag("north" if meter < 5 else "south")],
        columns=[
            taosws.varchar_to_column([now]),
            taosws.doubles_to_column([225.0 + meter]),
        ],
    )


keyboard = threading.Thread(target=input, daemon=True)
keyboard.start()
rows, start = 0, timestamp()
while keyboard.is_alive():
    write(timestamp())
    rows += 10
    time.sleep(0.1)
print(f"wrote {rows} rows")

engine = sqlalchemy.create_engine("taosws://", creator=connect)
query = f"SELECT site, COUNT(*) AS readings, AVG(volts) AS volts FROM meters WHERE ts >= '{start}' GROUP BY site ORDER BY site"
print(pandas.read_sql(query, engine))
