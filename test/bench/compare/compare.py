#!/usr/bin/python3
"""Compare tnode with PostgreSQL (pg_auto_failover) and MariaDB Galera (garbd), and print Markdown tables.

measurements:
  faults  the outage and the lost rows after each of five faults
  writes  the latency of one client, and the throughput of many
  syncs   the latency of one client on disks that sync more slowly
  idle    the CPU time and memory of an idle master

Each job creates a new cluster in namespaces of its own, which needs root. The command fails if a
job does not finish, or if tnode loses a row. docs/benchmarks/compared.md has the results.
"""

import argparse
import importlib
import importlib.util
import json
import os
import shutil
import subprocess
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True  # keep the source tree clean

import costs
import faults
from machines import MACHINES, retry

JOB_TIMEOUT_SECONDS = 900
JOB_ARGUMENT = "--run-job"

# The Debian packages of each product, by a program or a Python module that they contain.
COMMON_PROGRAMS = {"ip": "iproute2", "nft": "nftables", "sysctl": "procps", "setpriv": "util-linux"}
PROGRAMS = {
    "tnode": {},
    "postgres": {"pg_autoctl": "pg-auto-failover-cli postgresql-15-auto-failover"},
    "galera": {"mariadbd": "mariadb-server galera-4", "garbd": "galera-arbitrator-4", "rsync": "rsync"},
}
MODULES = {
    "tnode": {},
    "postgres": {"psycopg2": "python3-psycopg2"},
    "galera": {"pymysql": "python3-pymysql"},
}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("measurements", nargs="+", choices=["faults", "writes", "syncs", "idle"], metavar="measurement", help="see above")
    add("--products", nargs="+", choices=list(PROGRAMS), default=list(PROGRAMS), help="default: all")
    add("--bin", default="bin", type=os.path.abspath, help="directory of tnode and tarbitrator (default: bin)")
    add("--fault", default="", help="measure only the faults whose name contains this")
    add("--window", default=40, type=int, metavar="SECONDS", help="time from a fault to its repair (default: 40)")
    add("--short-timers", action="store_true", help="let PostgreSQL and Galera detect failures sooner")
    add("--jobs", default=3, type=int, help="clusters that run at once for faults and idle (default: 3)")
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


def run_job(directory, product, measurement, fault, options):
    """Create a cluster and measure it. Return the cells by their rows' labels, and whether the job has passed."""
    # A product's module is imported only now, because it needs the product's driver.
    cluster_type = getattr(importlib.import_module(product), product.capitalize())
    cluster = cluster_type(Path(directory), options.short_timers, slow_syncs=measurement == "syncs")
    if product == "tnode":
        cluster.programs = Path(options.bin)

    cluster.create(costs.SENSORS if measurement == "writes" else faults.SENSORS)
    retry("a healthy cluster", cluster.is_healthy)

    if measurement == "faults":
        cell, lost = faults.measure(cluster, fault, options.window)
        return {fault: cell}, lost == 0 or product != "tnode"
    return dict(getattr(costs, measurement)(cluster)), True


def job_main(job):
    """Run as process 1 of new namespaces. On exit, the kernel kills the cluster and removes its network."""
    options = argparse.Namespace(**job.pop("options"))
    try:
        print(json.dumps(run_job(**job, options=options)), flush=True)
    except Exception:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)  # without waiting for threads


def launch(product, measurement, fault, options):
    """Call run_job in new namespaces. If the job fails, keep the logs of its machines."""
    directory = Path(tempfile.mkdtemp(prefix="compare-"))
    directory.chmod(0o755)  # for the accounts postgres and mysql
    job = {"directory": str(directory), "product": product, "measurement": measurement, "fault": fault, "options": vars(options)}

    argv = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
    argv += [sys.executable, Path(__file__).resolve(), JOB_ARGUMENT, json.dumps(job)]
    try:
        cells, passed = json.loads(subprocess.check_output(argv, timeout=JOB_TIMEOUT_SECONDS))
    except subprocess.SubprocessError:
        cells, passed = {fault or measurement: "did not finish"}, False

    if passed:
        shutil.rmtree(directory)
    else:
        for name in MACHINES:
            shutil.rmtree(directory / name, ignore_errors=True)
        print(f"{product}: {fault or measurement} failed; the logs are in {directory}", file=sys.stderr)
    return cells, passed


def print_table(measurement, options):
    """Run all jobs of a measurement, and print a column for each product. Report whether all jobs have passed."""
    selected = [fault for fault in faults.FAULTS if options.fault in fault] if measurement == "faults" else [None]
    mostly_waits = measurement in ("faults", "idle")
    with ThreadPoolExecutor(options.jobs if mostly_waits else 1) as pool:
        jobs = [(product, pool.submit(launch, product, measurement, fault, options)) for product in options.products for fault in selected]

    rows = {}
    all_passed = True
    for product, job in jobs:
        cells, passed = job.result()
        all_passed &= passed
        for label, cell in cells.items():
            rows.setdefault(label, dict.fromkeys(options.products, ""))[product] = cell

    print_row(measurement, *options.products)
    print_row("---", *("---" for _ in options.products))
    for label, cells in rows.items():
        print_row(label, *cells.values())
    print(flush=True)
    return all_passed


def print_row(*cells):
    print("|", " | ".join(cells), "|")


def main():
    options = parse_arguments()
    check_installation(options)
    results = [print_table(measurement, options) for measurement in options.measurements]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    if sys.argv[1:2] == [JOB_ARGUMENT]:
        job_main(json.loads(sys.argv[2]))
    main()
