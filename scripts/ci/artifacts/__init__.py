"""Generates the license notices, the SBOM and the sources of the manual's site."""
