"""Sweeps of the whole command table and of every encoding, beside Redis and Valkey."""
