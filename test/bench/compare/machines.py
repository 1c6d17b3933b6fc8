"""Three machines on one switch: the data hosts a and b, and the witness w.

A machine is a set of network, mount and process namespaces, with a home directory. The caller must
be process 1 of namespaces of its own, so that the kernel removes everything when the caller exits.
"""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

HOSTS = ("a", "b")
MACHINES = (*HOSTS, "w")
OTHER = {"a": "b", "b": "a"}
ADDRESS = {"a": "10.91.7.1", "b": "10.91.7.2", "w": "10.91.7.9"}
CLIENT_ADDRESS = "10.91.7.254"


def run(*argv):
    """Run a program, and return its output."""
    result = subprocess.run(argv, capture_output=True, text=True)
    if result.returncode != 0:
        raise RuntimeError(f"{argv[0]} failed: {result.stderr.strip()}")
    return result.stdout


def retry(what, action, seconds=180):
    """Call action until it neither raises an exception nor returns False, and return its result."""
    deadline = time.monotonic() + seconds
    cause = "the condition is false"
    while time.monotonic() < deadline:
        try:
            result = action()
            if result is not False:
                return result
        except Exception as error:  # each product fails in its own ways while it starts
            cause = repr(error)
        time.sleep(0.3)
    raise TimeoutError(f"waited {seconds} s for {what}: {cause}")


def children(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


class Machines:
    """The machines of one cluster. With slow_syncs, they boot under slowsync.py, and delay_syncs takes effect."""

    def __init__(self, directory, user, slow_syncs):
        self.directory = directory
        self.user = user
        self.slow_syncs = slow_syncs
        self.running = {}  # for each booted machine, the parent of its process 1

        os.makedirs("/run/netns", exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        run("ip", "link", "add", "switch", "up", "type", "bridge")
        run("ip", "address", "add", f"{CLIENT_ADDRESS}/24", "dev", "switch")

        for name in MACHINES:
            run("ip", "netns", "add", name)
            run("ip", "netns", "exec", name, "sysctl", "-eqw", "net.ipv6.conf.default.disable_ipv6=1")
            run("ip", "link", "add", f"port-{name}", "up", "type", "veth", "peer", "name", "eth0", "netns", name)
            run("ip", "-n", name, "address", "add", f"{ADDRESS[name]}/24", "dev", "eth0")
            run("ip", "-n", name, "link", "set", "eth0", "up")
            run("ip", "-n", name, "link", "set", "lo", "up")
            self.plug(name)

            self.home(name).mkdir()
            shutil.chown(self.home(name), user)
            self.delay_syncs(name, 0)

    def home(self, name):
        return self.directory / name

    def log(self, name):
        return self.directory / f"{name}.log"

    def boot(self, name, command):
        """Start a machine with an empty /run. Its process 1 runs the shell command, and again 2 s after each exit."""
        argv = ["ip", "netns", "exec", name]
        if self.slow_syncs:
            argv += [sys.executable, Path(__file__).with_name("slowsync.py"), self.home(name) / "sync-delay"]
        argv += ["unshare", "--pid", "--ipc", "--fork", "--mount-proc"]
        argv += ["sh", "-c", 'mount -t tmpfs tmpfs /run && mount -t tmpfs tmpfs /dev/shm && exec "$@"', "boot"]
        argv += ["setpriv", "--reuid", self.user, "--regid", self.user, "--clear-groups"]
        argv += ["sh", "-c", f"while :; do\n{command}\n[ ! -e halt ] || exit\nsleep 2\ndone"]

        home = self.home(name)
        environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": home, "LANG": "C.UTF-8"}
        with self.log(name).open("ab") as log:
            self.running[name] = subprocess.Popen(argv, cwd=home, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def processes(self, name):
        pids = map(int, run("ip", "netns", "pids", name).split())
        return [pid for pid in pids if pid != self.running[name].pid]

    def send(self, name, signal_number):
        for pid in self.processes(name):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal_number)

    def freeze(self, name):
        self.send(name, signal.SIGSTOP)

    def kill(self, name):
        """Kill all processes of a machine. Unlike a power cut, this closes their connections and keeps unsynced writes."""
        self.send(name, signal.SIGKILL)
        self.running.pop(name).wait()

    def shut_down(self, name):
        """Send SIGTERM to the product, and wait until it has exited."""
        halt = self.home(name) / "halt"
        halt.touch()  # or process 1 would start the product again

        [init] = children(self.running[name].pid)
        for pid in children(init):
            os.kill(pid, signal.SIGTERM)

        retry(f"the shutdown of {name}", lambda: self.running[name].poll() is not None)
        del self.running[name]
        halt.unlink()

    def plug(self, name):
        run("ip", "link", "set", f"port-{name}", "master", "switch")

    def unplug(self, name):
        run("ip", "link", "set", f"port-{name}", "nomaster")

    def cut_link(self):
        """Drop all packets between the hosts. Both still reach the witness and the clients."""
        for host in HOSTS:
            rule = f"type filter hook input priority 0; ip saddr {ADDRESS[OTHER[host]]} drop;"
            run("ip", "netns", "exec", host, "nft", f"table ip cut {{ chain input {{ {rule} }}; }}")

    def reconnect(self):
        """Undo freeze, unplug and cut_link."""
        for name in self.running:
            run("ip", "netns", "exec", name, "nft", "flush ruleset")
            self.plug(name)
            self.send(name, signal.SIGCONT)

    def delay_syncs(self, name, milliseconds):
        """Make each later sync of a machine take longer. The rename keeps slowsync.py from reading an empty file."""
        draft = self.home(name) / "sync-delay.new"
        draft.write_text(str(milliseconds))
        draft.rename(self.home(name) / "sync-delay")

    def enter_network(self, name):
        """Move the calling thread into the network of a machine, as if it were a program there."""
        libc = ctypes.CDLL(None, use_errno=True)
        with open(f"/run/netns/{name}") as namespace:
            if libc.setns(namespace.fileno(), 0) != 0:
                raise OSError(ctypes.get_errno(), f"enter the network of {name}")

    def cpu_seconds(self, name):
        """Return the CPU time of a machine's processes, including the children that have exited."""
        ticks = 0
        for stat in self.read_proc(name, "stat"):
            fields = stat.rpartition(")")[2].split()
            ticks += sum(map(int, fields[11:15]))  # utime, stime, cutime and cstime
        return ticks / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self, name):
        """Return the proportional set size of a machine's processes, which counts a page that they share once."""
        lines = "".join(self.read_proc(name, "smaps_rollup")).splitlines()
        return 1024 * sum(int(line.split()[1]) for line in lines if line.startswith("Pss:"))

    def read_proc(self, name, file):
        for pid in self.processes(name):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # the process has exited
                yield Path(f"/proc/{pid}/{file}").read_text()
