"""Runs the ledger in a temporary directory, kills its parts, and checks the books.

The application does not need this file, which stands in for a supervisor and an operator.
"""

import io
import os
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
CLONE = HERE.parent.parent
TIMEOUT_SECONDS = 300
TABLES = {"SHOP_DB": "payments", "LEDGER_DB": "bookings", "PROVIDER_DB": "charges"}

# PostgreSQL refuses to run as root.
POSTGRES_USER: dict[str, Any] = {"user": "nobody", "extra_groups": []} if os.getuid() == 0 else {}

# A signal is only noted here. As an exception, it could interrupt the cleanup, or leave a lock of
# subprocess.Popen held so that the cleanup hangs.
signals: list[int] = []


def exit_if_interrupted() -> None:
    if signals:
        sys.exit(128 + signals[0])


class Machine:
    """Runs processes that see none of the user's databases, brokers or profiles."""

    def __init__(self, directory: Path, postgres_bin: Path) -> None:
        self.directory = directory
        self.env = {"PATH": f"{directory}:{directory}/venv/bin:{postgres_bin}:{os.defpath}",
                    "HOME": str(directory), "PYTHONDONTWRITEBYTECODE": "1"}
        self.starters: dict[str, Callable[[], subprocess.Popen[bytes]]] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.ports = ExitStack()

    def free_port(self) -> int:
        holder = self.ports.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        port: int = holder.getsockname()[1]
        if sys.platform != "linux":  # only Linux lets a server listen on a port that is still held
            holder.close()
        return port

    def run(self, script: str, check: bool = True, **user: Any) -> subprocess.CompletedProcess[str]:
        exit_if_interrupted()
        result = subprocess.run(["sh", "-ec", script], env=self.env, cwd=self.directory, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **user)
        exit_if_interrupted()  # Ctrl-C has reached the script too
        if check and result.returncode != 0:
            raise RuntimeError(f"{script}\nfailed with:\n{result.stdout}")
        return result

    def start(self, name: str, command: str, **user: Any) -> None:
        def starter() -> subprocess.Popen[bytes]:
            with open(self.directory / f"{name}.log", "ab") as log:
                return subprocess.Popen(["sh", "-c", f"exec {command}"], env=self.env, stdout=log,
                                        stderr=log, cwd=self.directory, process_group=0, **user)
        self.starters[name] = starter
        self.processes[name] = starter()

    def kill(self, name: str) -> None:
        """Crashes a process. The next wait starts it again."""
        # After SIGQUIT, PostgreSQL recovers as after SIGKILL, but leaves no shared memory behind.
        self.processes[name].send_signal(signal.SIGQUIT if name == "postgres" else signal.SIGKILL)
        self.processes[name].wait()

    def stop(self, name: str) -> None:
        self.kill(name)
        del self.processes[name]

    def wait_for(self, what: str, is_done: Callable[[], bool]) -> None:
        """Waits, and meanwhile restarts every process that exits."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            for name, process in self.processes.items():
                if process.poll() is not None:
                    self.processes[name] = self.starters[name]()
            if is_done():
                return
            time.sleep(0.5)

        for log in sorted(self.directory.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
        raise RuntimeError(f"timed out waiting for {what}")

    def wait_for_success(self, script: str) -> None:
        self.wait_for(script, lambda: self.run(script, check=False).returncode == 0)

    def count(self, database: str) -> int:
        """Returns the number of payments in a database, or 0 while it is down."""
        query = f"psql ${database} -Atc 'SELECT count(*) FROM {TABLES[database]}'"
        result = self.run(query, check=False)
        return int(result.stdout) if result.returncode == 0 else 0

    def close(self) -> None:
        for name in reversed(self.processes):
            self.kill(name)
        self.ports.close()


def find_postgres() -> Path | None:
    on_path = [Path(path).resolve() for path in [shutil.which("initdb")] if path]
    places = "usr/lib/postgresql/*", "opt/homebrew/opt/postgresql@*", "usr/local/opt/postgresql@*"
    off_path = [path for place in places for path in Path("/").glob(f"{place}/bin/initdb")]
    return next((initdb.parent for initdb in on_path + off_path), None)


def install(directory: Path) -> Path:
    print("Building oncemq, and installing the Python packages.")
    subprocess.run([CLONE / "test/install-tools", "python"], check=True)
    if not find_postgres():
        subprocess.run([CLONE / "test/install-tools", "postgres"], check=True)

    env = os.environ | {"TMPDIR": str(directory)}  # an interrupted build leaves its files there
    # With -buildvcs, the build would fail in a clone that belongs to another user.
    for command in (["go", "build", "-buildvcs=false", "-o", f"{directory}/oncemq", "./cmd/oncemq"],
                    [sys.executable, "-m", "venv", f"{directory}/venv"],
                    [f"{directory}/venv/bin/pip", "install", "-qr", f"{HERE}/requirements.txt"]):
        exit_if_interrupted()
        subprocess.run(command, cwd=CLONE, env=env, check=True)
    for file in [*HERE.glob("*.py"), *HERE.glob("*.sql"), HERE / "setup.sh"]:
        shutil.copy(file, directory)
    return find_postgres() or sys.exit("demo: cannot find PostgreSQL's initdb; put it on PATH")


def start_postgres(machine: Machine) -> None:
    port = machine.free_port()
    server = f"postgres://ledger@127.0.0.1:{port}"
    machine.env["PGPASSWORD"] = secrets.token_hex()
    machine.env |= {"SHOP_DB": f"{server}/shop", "LEDGER_DB": f"{server}/ledger",
                    "PROVIDER_DB": f"{server}/provider"}

    machine.run("mkdir -m 700 pg")
    if POSTGRES_USER:
        machine.run("chmod 711 .; chown nobody pg")
    machine.run("echo $PGPASSWORD > pg/password; initdb pg/data -U ledger -E UTF8 --no-locale"
                " --no-sync -A scram-sha-256 --pwfile pg/password", **POSTGRES_USER)
    machine.start("postgres", f"postgres -D pg/data -h 127.0.0.1 -p {port} -k ''", **POSTGRES_USER)
    machine.wait_for_success(f"pg_isready -d {server}/postgres")

    for name in "shop", "ledger", "provider":
        machine.run(f"psql {server}/postgres -c 'CREATE DATABASE {name}'")


def start_cluster(machine: Machine) -> None:
    kafka, peers, http = ([f"127.0.0.1:{machine.free_port()}" for _ in range(3)] for _ in range(3))
    machine.env["BOOTSTRAP_SERVERS"] = machine.env["ONCEMQ_BOOTSTRAP"] = ",".join(kafka)
    for i in range(3):
        machine.start(f"node-{i + 1}",
                      f"oncemq serve --data node-{i + 1} --listen {kafka[i]} --http {http[i]}"
                      f" --peer-listen {peers[i]} --founders {','.join(peers)}"
                      " --set auto.create.topics.enable=false"
                      " --set group.initial.rebalance.delay.ms=0")
    for address in http:
        machine.wait_for_success(f"ONCEMQ_HTTP={address} oncemq health")


def start_application(machine: Machine) -> None:
    machine.run("./setup.sh")
    # A payment then uses up its attempts in a second instead of 20 minutes.
    machine.run("oncemq group alter chargers --config share.retry.backoff.ms=100"
                " --config share.retry.backoff.max.ms=100")

    machine.env["PROVIDER_URL"] = f"http://127.0.0.1:{machine.free_port()}"
    machine.start("provider", "python provider.py")
    machine.start("relay", "oncemq outbox run --db $SHOP_DB")
    for program in "bookkeeper", "charger", "shop":
        machine.start(f"{program}-1", f"python {program}.py")
        machine.start(f"{program}-2", f"python {program}.py")
    machine.wait_for("the first payments", lambda: all(machine.count(name) for name in TABLES))


def inject_faults(machine: Machine) -> None:
    def report(event: str) -> None:
        target = machine.count("SHOP_DB") + 20
        machine.wait_for("more payments", lambda: machine.count("SHOP_DB") >= target)
        # The shop comes last, or the others could seem to be ahead of it.
        charged, booked, saved = (machine.count(name) for name in reversed(TABLES))
        print(f"{saved:7} {booked:7} {charged:7}  {event}")

    print("\n  saved  booked charged  after")
    machine.stop("provider")
    machine.wait_for_success("oncemq consume dlq.chargers -e -c 1 | grep -q customer")
    machine.start("provider", "python provider.py")
    report("an outage of the provider that outlasts all attempts")

    for name in "charger-1", "provider", "node-1", "node-2", "node-3", "shop-1", "bookkeeper-1":
        machine.kill(name)
        report(f"kill -9 of {name}")
    machine.kill("postgres")
    report("a crash of PostgreSQL")
    machine.kill("relay")
    report("kill -9 of the relay")


def settle(machine: Machine) -> None:
    print("\nStopping the shops, and giving the dead letters to the chargers again.")
    machine.stop("shop-1")
    machine.stop("shop-2")
    try:
        machine.wait_for_success("oncemq group retry chargers --all; python check.py")
    finally:
        print("", machine.run("python check.py", check=False).stdout, sep="\n", end="")

    repeats = machine.run("cat bookkeeper-*.log").stdout.count("already booked")
    print(f"The bookkeepers read {repeats} payments again, and booked none of them twice.")


def main() -> None:
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # also in a pipe
    for number in signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda received, _: signals.append(received))

    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="ledger-")))
        machine = Machine(directory, install(directory))
        cleanup.callback(machine.close)

        print("Starting PostgreSQL, three nodes and the application.")
        start_postgres(machine)
        start_cluster(machine)
        start_application(machine)
        inject_faults(machine)
        settle(machine)


if __name__ == "__main__":
    try:
        main()
    except (OSError, RuntimeError, subprocess.CalledProcessError) as error:
        exit_if_interrupted()  # Ctrl-C also makes the running command fail
        sys.exit(f"demo: {error}")
