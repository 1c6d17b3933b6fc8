"""The speed of writes, and the cost of an idle host. Each measurement yields the label and the cell of table rows."""

import contextlib
import os
import random
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

from machines import HOSTS, OTHER, retry

LOAD_SECONDS = 3
WARM_UP_SECONDS = 0.5
SETTLE_SECONDS = 10  # a new cluster is still preparing its files
IDLE_SECONDS = 10

BATCH_CLIENTS = 8
BATCH_SENSORS = 1000  # of each client
SENSORS = BATCH_CLIENTS * BATCH_SENSORS

# The milliseconds that are added to each sync of the master, and of the other host.
SYNC_DELAYS = {
    "intercepted, but not delayed": (0, 0),
    "1 ms longer on both hosts": (1, 1),
    "5 ms longer on both hosts": (5, 5),
    "5 ms longer on the master": (5, 0),
    "5 ms longer on the other host": (0, 5),
}


class Load:
    """Clients that each have one statement in flight on the master."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.master = cluster.master()
        self.next_n = 0  # above that of every row so far
        self.rows = 0  # acknowledged so far

    def single_rows(self, clients):
        """Return the seconds that each statement took."""

        def prepare(connection, client):
            return lambda n: connection.insert(sensor=client, n=n)

        return self.run(clients, 1, prepare)

    def batches(self):
        """Return the seconds that each statement took. It has one row for each sensor of its client."""

        def prepare(connection, client):
            sensors = range(client * BATCH_SENSORS, (client + 1) * BATCH_SENSORS)
            texts = [connection.format_batch({sensor: random.randrange(10000) / 100 for sensor in sensors}) for _ in range(16)]
            return lambda n: connection.insert_batch(random.choice(texts), n)

        return self.run(BATCH_CLIENTS, BATCH_SENSORS, prepare)

    def run(self, clients, rows_per_statement, prepare):
        """Run the clients. prepare(connection, client) returns the function that sends a client's statement number n."""
        with contextlib.ExitStack() as stack:
            connections = [stack.enter_context(contextlib.closing(self.cluster.connect(self.master))) for _ in range(clients)]
            senders = [prepare(connection, client) for client, connection in enumerate(connections)]

            start = time.monotonic() + WARM_UP_SECONDS
            end = start + LOAD_SECONDS
            with ThreadPoolExecutor(clients) as pool:
                histories = list(pool.map(lambda send: self.send_until(end, send), senders))

        self.next_n += max(map(len, histories))
        self.rows += rows_per_statement * sum(map(len, histories))
        self.check_rows()
        return [answered - sent for history in histories for sent, answered in history if start < answered < end]

    def send_until(self, end, send):
        history = []
        while (sent := time.monotonic()) < end:
            send(self.next_n + len(history))
            history.append((sent, time.monotonic()))
        return history

    def check_rows(self):
        for host in HOSTS:
            retry(f"{self.rows} rows on {host}", lambda: self.cluster.count(host) == self.rows, seconds=60)


def median_ms(seconds):
    return f"{statistics.median(seconds) * 1000:.2f} ms"


def rate(rows):
    three_digits = float(f"{rows / LOAD_SECONDS:.3g}")
    return f"{three_digits:,.0f} rows/s"


def sync_times(directory):
    """Return the seconds that small writes to an allocated file take with fdatasync."""
    seconds = []
    with tempfile.TemporaryFile(dir=directory, buffering=0) as file:
        file.write(bytes(4096))
        for _ in range(200):
            start = time.monotonic()
            os.pwrite(file.fileno(), b"row", 0)
            os.fdatasync(file.fileno())
            seconds.append(time.monotonic() - start)
    return seconds


def writes(cluster):
    load = Load(cluster)
    yield "one sync of the disk, median", median_ms(sync_times(cluster.machines.directory))
    yield "one client's single row, median", median_ms(load.single_rows(1))
    yield "single rows, 64 clients", rate(len(load.single_rows(64)))
    yield "one row for each of 1,000 sensors, 8 clients", rate(BATCH_SENSORS * len(load.batches()))


def syncs(cluster):
    load = Load(cluster)
    for label, (on_master, on_other) in SYNC_DELAYS.items():
        cluster.machines.delay_syncs(load.master, on_master)
        cluster.machines.delay_syncs(OTHER[load.master], on_other)
        yield label, median_ms(load.single_rows(1))


def idle(cluster):
    machines = cluster.machines
    master = cluster.master()
    time.sleep(SETTLE_SECONDS)

    before = machines.cpu_seconds(master)
    time.sleep(IDLE_SECONDS)
    share = (machines.cpu_seconds(master) - before) / IDLE_SECONDS

    # The machines share the pages of their programs. Count them as if the master had a computer to itself.
    machines.freeze(master)
    machines.kill(OTHER[master])
    machines.kill("w")
    yield "an idle master's CPU and memory", f"{share:.1%}; {machines.memory_bytes(master) / 1e6:.0f} MB"
