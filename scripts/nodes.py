"""A cluster of processes in a network of its own, for scripts/many-nodes and scripts/slot-moves. Needs root, for `unshare`."""
import contextlib
import glob
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time

FIRST = 7000
SLOTS = 16384


def enter_own_network():
    """Starts the script anew where each port is free and each byte is the cluster's."""
    if os.environ.get("RUSSET_OWN_NETWORK") != str(os.getpid()):
        os.environ["RUSSET_OWN_NETWORK"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "-n", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def request(*words):
    words = [str(word).encode() for word in words]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Node:
    """A process, and a connection to it."""

    def __init__(self, program, number, options, folder):
        self.port = FIRST + number
        folder = os.path.join(folder, str(number))
        os.makedirs(folder)
        words = [program, "--port", str(self.port), "--cluster-enabled", "yes", "--save", "", "--appendonly", "no",
                 "--repl-diskless-sync-delay", "0", "--logfile", "log", "--daemonize", "no"]
        self.process = subprocess.Popen(words + options, cwd=folder, stdout=subprocess.DEVNULL)
        self.file = None

    def connects(self):
        with contextlib.suppress(ConnectionRefusedError):
            self.file = socket.create_connection(("127.0.0.1", self.port), timeout=20).makefile("rwb")
        return self.file is not None

    def send(self, data):
        self.file.write(data)
        self.file.flush()

    def read(self):
        line = self.file.readline().rstrip().decode()
        if line.startswith("*"):
            return [self.read() for _ in range(int(line[1:]))]
        if line.startswith("$"):
            return self.file.read(int(line[1:]) + 2)[:-2].decode()
        if line.startswith("-"):
            raise ValueError(f"{self.port}: {line}")
        return line[1:]

    def ask(self, *words):
        self.send(request(*words))
        return self.read()

    def field(self, name):
        return next(line for line in self.ask("CLUSTER", "INFO").splitlines() if line.startswith(name + ":")).split(":")[1]

    def cpu(self):
        """Seconds of processor time of all threads."""
        seconds = 0
        for path in glob.glob(f"/proc/{self.process.pid}/task/*/schedstat"):
            with contextlib.suppress(OSError), open(path) as file:
                seconds += int(file.read().split()[0]) / 1e9
        return seconds

    def replicates(self, master):
        try:
            return self.ask("CLUSTER", "REPLICATE", master) == "OK"
        except ValueError:
            return False


def until(what, limit, holds):
    start = time.monotonic()
    while not holds():
        if time.monotonic() - start > limit:
            raise SystemExit(f"not within {limit} s: {what}")
        time.sleep(0.05)


@contextlib.contextmanager
def started(program, count, options):
    """So many nodes that do not know each other yet."""
    program, nodes = os.path.abspath(shutil.which(program) or program), []
    with tempfile.TemporaryDirectory(prefix="russet-nodes-") as folder:
        try:
            nodes.extend(Node(program, number, options, folder) for number in range(count))
            for number, node in enumerate(nodes):
                until("a node listens", 20, node.connects)
                node.ask("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            yield nodes
        finally:
            for node in nodes:
                node.process.kill()
            for node in nodes:
                node.process.wait()


def form(nodes):
    """Makes the first half of the nodes masters, and the others their replicas. Returns both."""
    masters, replicas = nodes[:len(nodes) // 2], nodes[len(nodes) // 2:]
    for number, node in enumerate(masters):
        first, end = SLOTS * number // len(masters), SLOTS * (number + 1) // len(masters)
        node.ask("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
    for node in nodes[1:]:
        node.ask("CLUSTER", "MEET", "127.0.0.1", FIRST)
    until("all know each other", 120, lambda: all(node.field("cluster_known_nodes") == str(len(nodes)) for node in nodes))
    ids = [node.ask("CLUSTER", "MYID") for node in masters]
    for number, node in enumerate(replicas):
        until("a replica finds its master", 60, lambda: node.replicates(ids[number % len(ids)]))
    until("all are well", 120, lambda: all(node.field("cluster_state") == "ok" for node in nodes))
    until("replicas are in step", 120, lambda: all("master_link_status:up" in node.ask("INFO", "replication") for node in replicas))
    return masters, replicas
