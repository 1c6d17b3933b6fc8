"""Writes ten readings at a time until you press Enter, and then reads them into pandas.

See docs/guides/python.md.
"""

import os
import threading
import time
from urllib.parse import quote

import pandas
import sqlalchemy
import taosws

hosts = f"{os.environ['TNODE_HOST1']},{os.environ['TNODE_HOST2']}"
login = f"{os.environ['TNODE_USER']}:{quote(os.environ['TNODE_PASSWORD'], safe='')}"


def connect():
    # If a host fails, the driver reconnects and sends its request to the other one.
    return taosws.connect(f"ws://{login}@{hosts}/plant?conn_retries=1")


def reading(meter):
    return taosws.stmt2_bind_param_view(
        table_name=f"meter{meter}",
        tags=[taosws.varchar_to_tag("north" if meter < 5 else "south")],
        columns=[
            taosws.millis_timestamps_to_column([time.time_ns() // 1_000_000]),
            taosws.doubles_to_column([225.0 + meter]),
        ],
    )


connection = connect()
connection.execute("CREATE STABLE IF NOT EXISTS meters (ts TIMESTAMP, volts DOUBLE) TAGS (site VARCHAR(16))")
insert = connection.stmt2_statement()
insert.prepare("INSERT INTO ? USING meters TAGS (?) VALUES (?, ?)")

keyboard = threading.Thread(target=input, daemon=True)
keyboard.start()
rows, start = 0, time.time_ns() // 1_000_000
while keyboard.is_alive():
    insert.bind([reading(meter) for meter in range(10)])
    rows += insert.execute()
    time.sleep(0.1)
print(f"wrote {rows} rows")

engine = sqlalchemy.create_engine("taosws://", creator=connect)
query = f"SELECT site, COUNT(*) AS readings, AVG(volts) AS volts FROM meters WHERE ts >= {start} GROUP BY site ORDER BY site"
print(pandas.read_sql(query, engine))
