"""Runs the commands that docs/operations/kubernetes.md prints."""

import re

from testbed import REPOSITORY, TIMEOUT_SECONDS, run


def run_example(marker: str, replacements: dict[str, str] | None = None) -> str:
    """Runs the only shell block that contains `marker`, after replacing its example names."""
    page = (REPOSITORY / "docs/operations/kubernetes.md").read_text()
    (script,) = (block for block in re.findall(r"```sh\n(.*?)```", page, re.DOTALL) if marker in block)
    for example, actual in (replacements or {}).items():
        assert example in script, script
        script = script.replace(example, actual)
    script = script.replace("deploy/helm/russet", f"'{REPOSITORY}/deploy/helm/russet'")
    return run("timeout", 3 * TIMEOUT_SECONDS, "sh", "-ec", script)
