"""TLS handshakes.

CPU time of all the server's threads for a connection with a full handshake of TLS 1.3 and one PING. The client offers
only the named group for the key exchange, so every server uses the same one. It presents no certificate.
"""

import ssl
import subprocess
import tempfile
from argparse import ArgumentParser, Namespace
from contextlib import closing
from functools import partial
from pathlib import Path

from .. import options, probes
from ..client import HOST, Client
from ..launcher import Program, free_port, launch
from ..report import Metric, Report, Sample
from .compare import builds_and_rivals

KEYS = {"RSA 2,048": "rsa:2048", "ECDSA P-256": "ec -pkeyopt ec_paramgen_curve:P-256"}
OPENSSL_GROUPS = {"X25519": "X25519", "P-256": "prime256v1", "P-384": "secp384r1"}
WARM_UP_HANDSHAKES = 10


def add_arguments(parser: ArgumentParser) -> None:
    options.add_rounds(parser, default=7)
    options.add_builds(parser)
    parser.add_argument("--count", type=options.at_least(1), default=200, help="handshakes per round")
    parser.add_argument("--group", choices=OPENSSL_GROUPS, default="X25519", help="default: %(default)s")


def run(args: Namespace) -> None:
    # The reference build of Redis has no TLS.
    programs = [program for program in builds_and_rivals(args) if not program.name.startswith("Redis")]
    report = Report(__doc__, programs, args.rounds, is_paired=True)
    for name, algorithm in KEYS.items():
        with tempfile.TemporaryDirectory(prefix="russet-bench-") as directory:
            command = f"openssl req -x509 -newkey {algorithm} -nodes -keyout key.pem -out cert.pem -subj /CN=bench"
            command += f" -addext subjectAltName=IP:{HOST}"
            subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
            report.measure(partial(measure, directory=Path(directory), args=args), f"{name}, {args.group}")
    report.publish(args)


def measure(program: Program, directory: Path, args: Namespace) -> Sample:
    context = ssl.create_default_context(cafile=directory / "cert.pem")
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve(OPENSSL_GROUPS[args.group])
    port = free_port()
    settings = ["--tls-port", str(port), "--tls-auth-clients", "no"]
    settings += ["--tls-cert-file", str(directory / "cert.pem"), "--tls-key-file", str(directory / "key.pem")]

    def connect(count: int) -> None:
        for _ in range(count):
            with closing(Client(port, tls=context)) as client:
                client.call("PING")

    with launch(program, settings) as server:
        connect(WARM_UP_HANDSHAKES)
        before = probes.cpu_seconds(server)
        connect(args.count)
        return {Metric("CPU time (ms)"): (probes.cpu_seconds(server) - before) / args.count * 1000}
