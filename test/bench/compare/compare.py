#!/usr/bin/python3
"""Compare tnode with PostgreSQL (Patroni) and MariaDB Galera (garbd), and print Markdown tables.

measurements:
  faults  the outage and the lost rows after each of five faults
  writes  the latency of one client, and the throughput of many
  syncs   the latency of one client on disks that sync more slowly
  idle    the CPU time and memory of an idle master

Each job creates a new cluster in namespaces of its own, which needs root. One job runs at a time,
and the products take turns. The command fails if a job does not finish, or if tnode loses a row or
stays down.
docs/benchmarks/compared.md has the results.
"""

import argparse
import collections
import importlib
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import traceback
from pathlib import Path

sys.dont_write_bytecode = True  # keep the source tree clean

import costs
import faults
from machines import MACHINES, retry

JOB_TIMEOUT_SECONDS = 900
JOB_ARGUMENT = "--run-job"
NUMBER = re.compile(r"\d+(?:[.,]\d+)*")

TITLES = {"tnode": "tnode", "postgres": "PostgreSQL", "galera": "Galera"}
COSTS = {"writes": costs.writes, "syncs": costs.syncs, "idle": costs.idle}

# The Debian packages of each product, by a program or a Python module that they contain.
COMMON_PROGRAMS = {"ip": "iproute2", "nft": "nftables", "sysctl": "procps", "setpriv": "util-linux"}
PROGRAMS = {
    "tnode": {},
    "postgres": {"etcd": "etcd-server", "pg_ctlcluster": "postgresql"},
    "galera": {"mariadbd": "mariadb-server galera-4", "garbd": "galera-arbitrator-4", "rsync": "rsync"},
}
MODULES = {
    "tnode": {},
    "postgres": {"psycopg2": "python3-psycopg2"},
    "galera": {"pymysql": "python3-pymysql"},
}

Job = collections.namedtuple("Job", ["product", "measurement", "fault"])


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("measurements", nargs="+", choices=["faults", *COSTS], metavar="measurement", help="see above")
    add("--products", nargs="+", choices=list(TITLES), default=list(TITLES), help="default: all")
    add("--bin", default="bin", type=os.path.abspath, help="directory of tnode and tarbitrator (default: bin)")
    add("--patroni", default="/opt/patroni/bin/patroni", type=os.path.abspath, help="the program (default: %(default)s)")
    add("--faults", nargs="+", choices=list(faults.FAULTS), default=list(faults.FAULTS), metavar="NAME", help="as in the table")
    add("--rounds", default=3, type=int, help="repetitions of each job; a cell has the median and the range (default: 3)")
    add("--window", default=90, type=int, metavar="SECONDS", help="longest time from a fault to its repair (default: 90)")
    add("--short-timers", action="store_true", help="let PostgreSQL and Galera detect failures sooner")
    return parser.parse_args()


def check_installation(options):
    missing = [package for program, package in COMMON_PROGRAMS.items() if not shutil.which(program)]
    for product in options.products:
        missing += [package for program, package in PROGRAMS[product].items() if not shutil.which(program)]
        missing += [package for module, package in MODULES[product].items() if not importlib.util.find_spec(module)]

    if os.geteuid() != 0:
        sys.exit("cannot create network namespaces: run this command as root")
    if missing:
        sys.exit(f"packages are missing; run: apt-get install {' '.join(missing)}")
    if "tnode" in options.products and not Path(options.bin, "tnode").exists():
        sys.exit(f"{options.bin}/tnode does not exist; run make build, or set --bin")
    if "postgres" in options.products and not Path(options.patroni).exists():
        sys.exit(f"{options.patroni} does not exist; install it as in docs/benchmarks/compared.md, or set --patroni")


def run_job(job, directory, options):
    """Create a cluster and measure it. Return the cells by their rows' labels, and whether the job has passed."""
    # A product's module is imported only now, because it needs the product's driver.
    cluster_type = getattr(importlib.import_module(job.product), job.product.capitalize())
    cluster = cluster_type(directory, options, slow_syncs=job.measurement == "syncs")
    cluster.create(costs.SENSORS if job.measurement == "writes" else faults.SENSORS)
    retry("a healthy cluster", cluster.is_healthy)

    if job.measurement != "faults":
        return dict(COSTS[job.measurement](cluster)), True

    cell, recovered = faults.measure(cluster, job.fault, options.window)
    return {job.fault: cell}, recovered or job.product != "tnode"


def job_main(job, directory, options):
    """Run as process 1 of new namespaces. On exit, the kernel kills the cluster and removes its network."""
    try:
        result = run_job(Job(*job), Path(directory), argparse.Namespace(**options))
    except BaseException:
        traceback.print_exc()
        os._exit(1)  # without waiting for the clients' threads
    print(json.dumps(result))


def launch(job, options):
    """Call run_job in new namespaces, and return its result. If the job fails, keep the logs of its machines."""
    directory = Path(tempfile.mkdtemp(prefix="compare-"))
    directory.chmod(0o755)  # for the accounts postgres and mysql
    label = job.fault or job.measurement

    argv = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
    argv += [sys.executable, Path(__file__).resolve(), JOB_ARGUMENT, json.dumps([job, str(directory), vars(options)])]
    try:
        cells, passed = json.loads(subprocess.check_output(argv, timeout=JOB_TIMEOUT_SECONDS))
    except subprocess.SubprocessError:
        cells, passed = {label: "did not finish"}, False

    if passed:
        shutil.rmtree(directory)
    else:
        for name in MACHINES:
            shutil.rmtree(directory / name, ignore_errors=True)
        print(f"{TITLES[job.product]}: {label} failed; the logs are in {directory}", file=sys.stderr)
    return cells, passed


def print_table(measurement, options):
    """Run all jobs of a measurement, and print a column for each product. Report whether all jobs have passed."""
    selected_faults = options.faults if measurement == "faults" else [None]
    jobs = [Job(product, measurement, fault) for fault in selected_faults for product in options.products]

    rows = collections.defaultdict(lambda: {product: [] for product in options.products})
    all_passed = True
    for number, job in enumerate(options.rounds * jobs, start=1):
        cells, passed = launch(job, options)
        all_passed = all_passed and passed
        for label, cell in cells.items():
            rows[label][job.product].append(cell)
            print(f"[{number}/{options.rounds * len(jobs)}] {TITLES[job.product]}: {label}: {cell}", file=sys.stderr)

    print_row(measurement, *(TITLES[product] for product in options.products))
    print_row("---", *("---" for _ in options.products))
    for label, rounds in rows.items():
        print_row(label, *map(summarize, rounds.values()))
    print(flush=True)
    return all_passed


def summarize(cells):
    """Return one cell for those of all rounds, such as "0.2 (0.1 to 0.4) s". Cells that differ in their words are listed."""
    if len({NUMBER.sub("", cell) for cell in cells}) != 1:
        return " / ".join(cells)

    columns = zip(*map(NUMBER.findall, cells))
    return NUMBER.sub(lambda _: median_and_range(next(columns)), cells[0])


def median_and_range(numbers):
    ordered = sorted(numbers, key=lambda number: float(number.replace(",", "")))
    if ordered[0] == ordered[-1]:
        return ordered[0]
    return f"{ordered[len(ordered) // 2]} ({ordered[0]} to {ordered[-1]})"


def print_row(*cells):
    print("|", " | ".join(cells), "|")


def main():
    options = parse_arguments()
    check_installation(options)
    results = [print_table(measurement, options) for measurement in options.measurements]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    if sys.argv[1:2] == [JOB_ARGUMENT]:
        job_main(*json.loads(sys.argv[2]))
    else:
        main()
