"""Checks one seed: compares two trials, confirms the findings by repetition, and shrinks the scenario."""

from dataclasses import dataclass, replace

from . import trial, verdict
from .counts import Outcome
from .scenario import Scenario
from .target import Starter
from .verdict import Finding


@dataclass(frozen=True)
class Comparison:
    scenario: Scenario
    russet: Outcome
    reference: Outcome
    findings: set[Finding]

    def __str__(self) -> str:
        lines = [f"  {self.scenario.state}"]
        lines += side_by_side(
            *(f"{run.failure or run.server} ({run.seconds:.1f} s)" for run in (self.russet, self.reference))
        )
        for client in self.scenario.clients:
            lines.append(f"  {client}")
            lines += side_by_side(self.russet.clients.get(client.name), self.reference.clients.get(client.name))
        return "\n".join(lines)


@dataclass(frozen=True)
class Search:
    russet: Starter
    reference: Starter
    confirmations: int
    shrinks: bool

    def check(self, seed: int) -> Comparison:
        comparison = self._confirm(self._compare(Scenario.draw(seed)))
        return self._shrink(comparison) if comparison.findings and self.shrinks else comparison

    def _compare(self, scenario: Scenario) -> Comparison:
        reference = trial.run(self.reference, scenario)
        if reference.failure:
            # Another process may have taken the port.
            reference = trial.run(self.reference, scenario)
        russet = trial.run(self.russet, scenario)
        findings = set() if reference.failure else verdict.compare(russet, reference)
        return Comparison(scenario, russet, reference, findings)

    def _confirm(self, comparison: Comparison) -> Comparison:
        """Keeps the findings that hold between every trial of Russet and every trial of the reference."""
        runs, findings = [comparison], comparison.findings
        while findings and len(runs) <= self.confirmations:
            runs.append(self._compare(comparison.scenario))
            if runs[-1].reference.failure:
                return runs[-1]
            findings = findings.intersection(*(verdict.compare(a.russet, b.reference) for a in runs for b in runs))
        return replace(comparison, findings=findings)

    def _shrink(self, comparison: Comparison) -> Comparison:
        """Removes each client without which all findings remain."""
        victims = {finding.victim for finding in comparison.findings}
        for client in reversed(comparison.scenario.clients):
            if client.name not in victims:
                smaller = self._compare(comparison.scenario.without(client))
                if smaller.findings >= comparison.findings:
                    comparison = replace(smaller, findings=comparison.findings)
        return comparison


def side_by_side(russet: object, reference: object) -> list[str]:
    return [f"      Russet:    {russet}", f"      reference: {reference}"]
