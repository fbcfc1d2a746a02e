"""Runs the same ordinary clients on Russet and on Redis or Valkey, and reports those that fare worse on Russet.

`scenario` draws a `state` and `clients` from a seed. `trial` runs them on one `target` and returns `counts`, `verdict`
compares two trials, and `search` confirms and shrinks the findings. Replies are counted, not compared: that is the job
of tests/interop/differential. `scripts/differential` is the entry point.
"""

MB = 1 << 20
