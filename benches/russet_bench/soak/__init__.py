"""The parts of `scripts/bench soak`: its cluster, its load, its readings and its plot."""
