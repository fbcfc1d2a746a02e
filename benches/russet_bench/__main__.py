"""The command line: selects a benchmark, runs it and reports failures."""

import argparse
import signal
import subprocess
import sys

from . import BenchError
from .commands import (
    always,
    backup,
    caching,
    capacity,
    compare,
    compression,
    container,
    copy,
    defrag,
    full_cluster,
    full_sync,
    handshakes,
    hits,
    http_endpoint,
    invalidator,
    io_threads,
    json,
    large_commands,
    large_node,
    large_values,
    layout,
    many_nodes,
    misses,
    move,
    overload,
    pauses,
    peak_memory,
    proxy,
    purge,
    queues,
    rebalance,
    reference,
    relay,
    relay_faults,
    saves,
    scaling,
    search,
    sentinel_failover,
    sketches,
    slot_moves,
    slow_link,
    soak,
    squeezes,
    stalls,
    strings,
    sync_replication,
    timeseries,
    values,
    vectors,
    zone_loss,
)

COMMANDS = {
    module.__name__.rpartition(".")[2].replace("_", "-"): module
    for module in (
        compare,
        always,
        backup,
        caching,
        capacity,
        compression,
        container,
        copy,
        defrag,
        full_cluster,
        full_sync,
        handshakes,
        hits,
        http_endpoint,
        invalidator,
        io_threads,
        json,
        large_commands,
        large_node,
        large_values,
        layout,
        many_nodes,
        misses,
        move,
        overload,
        pauses,
        peak_memory,
        proxy,
        purge,
        queues,
        rebalance,
        reference,
        relay,
        relay_faults,
        saves,
        scaling,
        search,
        sentinel_failover,
        sketches,
        slot_moves,
        slow_link,
        soak,
        squeezes,
        stalls,
        strings,
        sync_replication,
        timeseries,
        values,
        vectors,
        zone_loss,
    )
}


def main() -> None:
    args = parse_arguments(sys.argv[1:])
    # Unwinding the stack stops the servers and removes their directories.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        args.run(args)
    except (BenchError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"scripts/bench: {error}")
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)


def parse_arguments(argv: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/bench", description="Runs a benchmark; the default is `compare`.")
    subparsers = parser.add_subparsers(metavar="BENCHMARK", required=True)
    for name, module in COMMANDS.items():
        text = module.__doc__ or ""
        subparser = subparsers.add_parser(
            name, help=text.partition("\n")[0], description=text, formatter_class=argparse.RawDescriptionHelpFormatter
        )
        module.add_arguments(subparser)
        subparser.add_argument("--record", action="store_true", help="write the results to benches/results.tsv")
        subparser.add_argument("--commit", help="the commit that Russet was built from (default: HEAD)")
        subparser.set_defaults(run=module.run, benchmark=name)
    if not argv or (argv[0].startswith("-") and argv[0] not in ("-h", "--help")):
        argv = ["compare", *argv]
    return parser.parse_args(argv)


if __name__ == "__main__":
    main()
