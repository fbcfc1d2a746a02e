"""Runs the commands that the manual prints for Kubernetes."""

import re

from testbed import REPOSITORY, TIMEOUT_SECONDS, run

PAGES = ("docs/operations/kubernetes.md", "docs/reference/kubernetes-details.md")


def run_example(marker: str, replacements: dict[str, str] | None = None) -> str:
    """Runs the only shell block that contains `marker`, after replacing its example names."""
    text = "".join((REPOSITORY / page).read_text() for page in PAGES)
    (script,) = (block for block in re.findall(r"```sh\n(.*?)```", text, re.DOTALL) if marker in block)
    for example, actual in (replacements or {}).items():
        assert example in script, script
        script = script.replace(example, actual)
    script = script.replace("deploy/helm/russet", f"'{REPOSITORY}/deploy/helm/russet'")
    return run("timeout", 3 * TIMEOUT_SECONDS, "sh", "-ec", script)
