"""The outage and the lost rows after a fault, defined as in test/bench/faults/tdengine.go.

A fault lasts until writes have been steady for a while, or else for one window, and is then
repaired. One writer changes hosts, and measures the outage. Two more each run on one host, so a
second master would acknowledge their rows. After the repair, each host must return the acknowledged
rows of all three.
"""

import contextlib
import itertools
import threading
import time

from machines import HOSTS, OTHER, retry

SENSORS = 3  # one for each writer
ATTEMPT_SECONDS = 0.25
PAUSE_SECONDS = 0.005  # between two rows of the writer that changes hosts
LOCAL_PAUSE_SECONDS = 0.05  # between two rows of a writer on a host
STEADY_SECONDS = 5  # of writing before a fault, and after its repair
RESUMED_SECONDS = 10  # of steady writes, which end a fault before its window does
STEADY_GAP_SECONDS = 1  # the longest time between two acknowledgements of steady writes
ALONE_SECONDS = 10  # for which a stale survivor misses rows


class Writer(threading.Thread):
    """Writes the rows 0, 1, 2, ... of a sensor. After a failure, it sends the same row to the next of its hosts.

    A writer with a single host runs on that host, and so reaches it even if the host's cable is pulled.
    """

    def __init__(self, cluster, sensor, hosts, pause):
        super().__init__(daemon=True)
        self.cluster = cluster
        self.sensor = sensor
        self.hosts = hosts
        self.pause = pause
        self.acknowledged = []  # the time for each row
        self.stopping = False
        self.start()

    def run(self):
        if len(self.hosts) == 1:
            self.cluster.machines.enter_network(self.hosts[0])

        started = time.monotonic()
        for host in itertools.cycle(self.hosts):
            with contextlib.suppress(Exception):  # every failure has the same remedy
                self.write_to(host)
            if self.stopping:
                return

            # Back off, because PostgreSQL forks for each connection. This adds at most 5% to an outage.
            waited = time.monotonic() - (self.acknowledged[-1] if self.acknowledged else started)
            time.sleep(max(self.pause, min(waited / 20, ATTEMPT_SECONDS)))

    def write_to(self, host):
        with contextlib.closing(self.cluster.connect(host, ATTEMPT_SECONDS)) as connection:
            while not self.stopping:
                connection.upsert(self.sensor, len(self.acknowledged))
                self.acknowledged.append(time.monotonic())
                time.sleep(self.pause)

    def stop(self):
        self.stopping = True
        self.join()

    def wait_for_row(self):
        rows = len(self.acknowledged)
        retry("an acknowledged row", lambda: len(self.acknowledged) > rows)

    def longest_gap(self, start, end):
        """Return the longest time without an acknowledgement between start and end."""
        times = [start, *(t for t in self.acknowledged if start < t < end), end]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def wait_until_steady(self, deadline):
        """Return once writes have been steady for RESUMED_SECONDS since this call, or at the deadline."""
        time.sleep(RESUMED_SECONDS)
        while (now := time.monotonic()) < deadline:
            if self.longest_gap(now - RESUMED_SECONDS, now) < STEADY_GAP_SECONDS:
                return
            time.sleep(1)

    def missing_rows(self):
        """Return how many acknowledged rows at least one host does not return. The writer must have stopped."""
        rows = set(range(len(self.acknowledged)))
        on_a, on_b = (retry(f"the rows of {host}", lambda: self.cluster.numbers(host, self.sensor)) for host in HOSTS)
        return len(rows - (on_a & on_b))


def start_stale_survivor(cluster, master):
    cluster.machines.kill(OTHER[master])
    cluster.start(master)


STALE_SURVIVOR = "stale survivor"
FAULTS = {
    "master killed": lambda cluster, master: cluster.machines.kill(master),
    "master frozen": lambda cluster, master: cluster.machines.freeze(master),
    "master's cable pulled": lambda cluster, master: cluster.machines.unplug(master),
    "link between the hosts cut": lambda cluster, master: cluster.machines.cut_link(),
    STALE_SURVIVOR: start_stale_survivor,
}


def measure(cluster, fault, window):
    """Return the table cell for one fault, and whether the cluster has recovered with all rows."""
    master = cluster.master()
    client = Writer(cluster, 0, [master, OTHER[master]], PAUSE_SECONDS)
    writers = [client, Writer(cluster, 1, ["a"], LOCAL_PAUSE_SECONDS), Writer(cluster, 2, ["b"], LOCAL_PAUSE_SECONDS)]
    client.wait_for_row()
    time.sleep(STEADY_SECONDS)
    retry("a healthy cluster before the fault", cluster.is_healthy)
    if cluster.master() != master:
        raise RuntimeError("the master changed before the fault; the machine may be busy")

    if fault == STALE_SURVIVOR:
        cluster.machines.shut_down(master)
        client.wait_for_row()
        time.sleep(ALONE_SECONDS)

    start = time.monotonic()
    FAULTS[fault](cluster, master)
    client.wait_until_steady(deadline=start + window)
    end = time.monotonic()

    resumed = any(end - STEADY_SECONDS < t < end for t in client.acknowledged)
    outage = f"{client.longest_gap(start, end):.2f} s" if resumed else f"over {window} s"

    repair(cluster)
    try:
        retry("a healthy cluster after the repair", cluster.is_healthy)
    except TimeoutError:
        return f"{outage}; no recovery after the repair", False

    client.wait_for_row()
    time.sleep(STEADY_SECONDS)
    for writer in writers:
        writer.stop()

    lost = lost_rows(writers)
    return f"{outage}; {lost or 'none'} lost", lost == 0


def lost_rows(writers):
    """Return the number of rows that stay missing. A host may still be applying rows that it has received."""
    for _ in range(10):
        missing = sum(writer.missing_rows() for writer in writers)
        if missing == 0:
            break
        time.sleep(1)
    return missing


def repair(cluster):
    cluster.machines.reconnect()
    for host in HOSTS:
        if host not in cluster.machines.running:
            cluster.start(host)
