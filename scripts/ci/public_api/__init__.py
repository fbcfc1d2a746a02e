"""The check of the public API, which `scripts/check-api` runs."""
