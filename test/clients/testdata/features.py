"""Checks resent statements, errors, prepared queries and SQLAlchemy through taos-ws-py."""

import faulthandler
import os
import secrets
import select
import socket
import time

import pandas
import sqlalchemy
import taosws

faulthandler.dump_traceback_later(80)  # the driver waits forever for a response that it cannot decode
hosts = [os.environ["TNODE_HOST1"], os.environ["TNODE_HOST2"]]


def relay(client, server, lossy):
    """Forwards a connection. A lossy one breaks instead of delivering the acknowledgement of a row."""
    while True:
        for source in select.select([client, server], [], [])[0]:
            data = source.recv(1 << 16)
            if not data or lossy and b'"affected_rows":1' in data:
                return
            (server if source is client else client).sendall(data)


def proxy(listener):
    for host in hosts:
        with listener.accept()[0] as client, socket.create_connection(host.split(":")) as server:
            relay(client, server, lossy=host == hosts[0])


def equal(got, want):
    assert got == want, f"got {got}, want {want}"


def fails(call, text):
    try:
        call()
    except Exception as e:
        assert text in str(e), e
    else:
        raise AssertionError(f"no error with {text}")


def lossy_url():
    """Returns the URL of a connection whose first INSERT reaches both hosts."""
    listener = socket.create_server(("127.0.0.1", 0))
    listener.settimeout(90)
    if os.fork() == 0:  # the driver holds the interpreter lock while it waits, so a thread would not run
        proxy(listener)
        os._exit(0)
    return f"ws://root:taosdata@127.0.0.1:{listener.getsockname()[1]}/plant?timezone=Asia/Shanghai"


def ints(*values):
    return [taosws.stmt2_bind_param_view(table_name="", tags=None, columns=[taosws.ints_to_column(list(values))])]


c, other = map(taosws.connect, [lossy_url(), lossy_url()])
equal(list(c.query("CREATE TABLE log (ts TIMESTAMP, n INT, note NCHAR(8))")), [])
equal(c.execute_with_req_id("INSERT INTO log VALUES (NOW, 1, '温度')", secrets.randbits(62) | 1 << 62), 1)
insert = other.stmt2_statement()
insert.prepare("INSERT INTO log (ts, n) VALUES (NOW, ?)")
insert.bind(ints(3))
equal(insert.execute(), 1)
equal(list(c.query("SELECT n, note, NULL FROM log")), [(1, "温度", None), (3, None, None)])
equal([row[1] for row in c.query("SHOW LOCAL VARIABLES") if row[0] == "httpPort"], [hosts[1].split(":")[1]])

for _ in range(2):  # both statements have the same ID, but they are not duplicates
    taosws.connect(f"ws://root:taosdata@{hosts[0]}/plant").execute("INSERT INTO log VALUES (NOW, 2, NULL)")
query = other.stmt2_statement()
query.prepare("SELECT COUNT(*) FROM log WHERE n = ?")
query.bind(ints(2))
query.execute()
equal(list(query.result_set()), [(2,)])

fails(lambda: c.query("SELECT * FROM missing"), "does not exist")
fails(lambda: other.stmt2_statement().prepare("INSERT INTO missing VALUES (?, ?)"), "does not exist")
fails(lambda: taosws.connect(f"ws://root:wrong@{hosts[0]}"), "Authentication failure")
consumer = {"td.connect.ip": "127.0.0.1", "td.connect.port": hosts[0].split(":")[1], "td.connect.websocket.scheme": "ws", "group.id": "g"}
fails(lambda: taosws.Consumer(consumer).subscribe(["news"]), "there are no subscriptions")

delete = other.stmt2_statement()
delete.prepare("DELETE FROM log WHERE ts < ?")
delete.bind([taosws.stmt2_bind_param_view(table_name="", tags=None, columns=[taosws.nanos_timestamps_to_column([10**18])])])
equal(delete.execute(), 0)

engine = sqlalchemy.create_engine(f"taosws://root:taosdata@{hosts[0]}/plant")
inspector = sqlalchemy.inspect(engine)
equal(inspector.get_schema_names(), ["plant"])
equal(inspector.get_table_names("plant"), ["log"])
equal([column["name"] for column in inspector.get_columns("log", "plant")], ["ts", "n", "note"])
equal(list(c.query("SHOW plant.VIEWS")) + list(c.query("SELECT * FROM information_schema.INS_INDEXES WHERE table_name = 'log'")), [])
equal(list(pandas.read_sql_table("log", engine)["n"]), [1, 3, 2, 2])
equal(list(pandas.read_sql_table("log", engine, schema="plant")["n"]), [1, 3, 2, 2])  # it sends db.table.column

c.schemaless_insert(["cpu,host=a used=1.5"], taosws.PySchemalessProtocol.Line, taosws.PySchemalessPrecision.Millisecond, 0, 1)
equal(list(c.query("SELECT host, used FROM cpu")), [("a", 1.5)])

c.execute("CREATE STABLE pumps (ts TIMESTAMP, n INT UNSIGNED, note NCHAR(8)) TAGS (site VARCHAR(8), height DOUBLE, active BOOL)")
old = taosws.connect(f"ws://root:taosdata@{hosts[0]}/plant").statement()
old.prepare("INSERT INTO ? USING pumps TAGS (?, ?, ?) VALUES (?, ?, ?)")
for site in "north", "south":
    old.set_tbname(site)
    old.set_tags([taosws.varchar_to_tag(site), taosws.double_to_tag(1.5), taosws.bool_to_tag(None)])
    times = taosws.nanos_timestamps_to_column([time.time_ns() - 10**9, time.time_ns()])
    old.bind_param([times, taosws.unsigned_ints_to_column([2**32 - 1, None]), taosws.nchar_to_column([None, "温度"])])
    old.add_batch()
equal(old.execute(), 4)
old.close()
equal(list(c.query("SELECT n, note, site, height, active FROM south")), [(2**32 - 1, None, "south", 1.5, None), (None, "温度", "south", 1.5, None)])
print("passed")
