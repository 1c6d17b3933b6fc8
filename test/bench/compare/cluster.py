"""What the measurements need from a product."""

import abc
import contextlib
import datetime
import time

from machines import Machines

QUERY_TIMEOUT_SECONDS = 30
FIRST_TIMESTAMP_MS = (int(time.time()) - 86400) * 1000

# TIME stands for the timestamp in the text of a batch. A client then spends almost no CPU time on formatting.
TIME = "@"


def timestamp_ms(n):
    """Return the timestamp of a sensor's row number n."""
    return FIRST_TIMESTAMP_MS + n


def timestamp_text(n):
    moment = datetime.datetime(1970, 1, 1) + datetime.timedelta(milliseconds=timestamp_ms(n))
    return moment.isoformat(" ", "milliseconds")


class Cluster(abc.ABC):
    """One product on three machines. It stores rows (sensor, ts, v, n), whose key is the sensor and the timestamp.

    n numbers the rows of a sensor, and determines ts.
    """

    user = "root"  # the account that runs the product

    def __init__(self, directory, options, slow_syncs):
        self.machines = Machines(directory, self.user, slow_syncs)
        self.options = options  # of the command line

    def start(self, name):
        self.machines.boot(name, self.command(name))

    def query(self, name, sql):
        """Run one statement on a new connection to a machine, and return its rows."""
        with contextlib.closing(self.connect(name, QUERY_TIMEOUT_SECONDS)) as connection:
            return connection.query(sql)

    @abc.abstractmethod
    def command(self, name):
        """Return the shell command that runs the product on a machine."""

    @abc.abstractmethod
    def create(self, sensors):
        """Start all machines, and create the cluster with the tables for that many sensors."""

    @abc.abstractmethod
    def is_healthy(self):
        """Report whether both hosts are in sync, so that either may fail."""

    @abc.abstractmethod
    def master(self):
        """Return the host that clients should write to."""

    @abc.abstractmethod
    def connect(self, name, timeout=None):
        """Return a connection, which waits at most timeout seconds for each response. It has these methods:

        query(sql)             run a statement, and return its rows
        insert(sensor, n)      write a new row
        upsert(sensor, n)      write a row that an earlier attempt may have written
        format_batch(values)   return the text of a batch, with a row for each item of the dictionary {sensor: v}
        insert_batch(text, n)  write that batch at the timestamp of row number n
        close()
        """

    def numbers(self, host, sensor):
        """Return the n of each row of a sensor."""
        return {n for [n] in self.query(host, f"SELECT n FROM plant.readings WHERE sensor = {sensor}")}

    def count(self, host):
        [[rows]] = self.query(host, "SELECT COUNT(*) FROM plant.readings")
        return rows
