"""Tests of the benchmark package. tests/system/dev_scripts.rs runs them and sets RUSSET_TEST_BINARY."""
