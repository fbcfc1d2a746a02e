"""Edits a small library that is re-exported by another crate, and checks what the comparison reports."""

import subprocess
import tempfile
import unittest
from pathlib import Path

from . import listing
from .build import rustdoc
from .facts import collect

FACADE = "pub mod api { pub use engine::api::*; }"

# The released source, the edited source, and the path that must be reported.
BREAKING = [
    ("pub fn accept(_: u32) {}", "pub fn accept(_: u64) {}", "accept"),
    ("#[doc(hidden)] pub fn hidden() {}", "", "hidden"),
    ("#[doc(hidden)] pub use accept as alias;", "", "alias"),
    ("pub const fn constant() {}", "pub fn constant() {}", "constant"),
    ("pub fn bound<T>(_: T) {}", "pub fn bound<T: Send>(_: T) {}", "bound"),
    ("pub enum Enum { A }", "pub enum Enum { A, B }", "Enum"),
    ("pub enum Variant { A(u8) }", "pub enum Variant { A(u8, u8) }", "Variant::A"),
    ("pub struct Public { pub a: u8 }", "pub struct Public { pub a: u8, pub b: u8 }", "Public"),
    ("pub struct Private { pub a: u8 }", "pub struct Private { pub a: u8, b: u8 }", "Private"),
    ("pub struct Field { pub a: u8 }", "pub struct Field { pub a: i8 }", "Field::a"),
    ("pub struct Sealed;", "#[non_exhaustive] pub struct Sealed;", "Sealed"),
    ("#[derive(Clone)] pub struct Derived;", "pub struct Derived;", "Derived"),
    ("pub struct Sent(u8);", "pub struct Sent(*const u8);", "Sent"),
    ("impl Sent { pub fn get(&self) {} }", "impl Sent { pub fn get(&mut self) {} }", "Sent::get"),
    ("pub trait Host {}", "pub trait Host { fn required(&self); }", "Host"),
]
ADDITIONS = [
    ("", "pub fn new() {}", "new"),
    ("#[non_exhaustive] pub enum Open { A }", "#[non_exhaustive] pub enum Open { A, B }", "Open::B"),
    ("pub struct State { a: u8 }", "pub struct State { a: u8, b: u8, pub c: u8 }", "State::c"),
    ("pub trait Disk {}", "pub trait Disk { fn provided(&self) {} }", "Disk::provided"),
    (
        "pub struct Old; impl Old { pub fn with(a: Old) {} }",
        "mod moved { pub struct New; } pub use moved::{New, New as Old}; impl New { pub fn with(b: Self) {} }",
        "New",
    ),
]


def list_api(items: list[str], released: listing.Listing) -> listing.Listing:
    with tempfile.TemporaryDirectory() as name:
        output = Path(name)
        engine, facade = output / "engine.rs", output / "russet.rs"
        engine.write_text(f"pub mod api {{ {' '.join(items)} }} pub mod internal {{ pub fn unexported() {{}} }}")
        facade.write_text(FACADE)
        options = ["--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow"]
        subprocess.run(["rustc", engine, *options, "--out-dir", output], check=True)
        extern = f"--extern=engine={output}/libengine.rmeta"
        documents = [rustdoc("engine", engine, output, [], {}), rustdoc("russet", facade, output, [extern], {})]
        return collect(documents, released)


def list_versions(edits: list[tuple[str, str, str]]) -> tuple[listing.Listing, listing.Listing]:
    released = listing.parse(listing.emit(list_api([old for old, _, _ in edits], set())))
    return released, list_api([new for _, new, _ in edits], released)


class Comparison(unittest.TestCase):
    def test_each_breaking_change_is_reported(self) -> None:
        reports = listing.breaking_changes(*list_versions(BREAKING))
        self.assertCountEqual([report.split()[1] for report in reports], [f"api::{path}" for _, _, path in BREAKING])
        self.assertIn("BREAKING: api::accept\n  - fn(u32)\n  + fn(u64)", reports)

    def test_an_addition_must_be_listed(self) -> None:
        released, current = list_versions(ADDITIONS)
        self.assertEqual(listing.breaking_changes(released, current), [])
        self.assertNotIn("unexported", listing.emit(current))
        reports = listing.unlisted_changes(released, set(), current)
        self.assertCountEqual([report.split()[1] for report in reports], [f"api::{path}:" for _, _, path in ADDITIONS])
        self.assertEqual(listing.unlisted_changes(released, current - released, current), [])
        self.assertEqual(len(listing.unlisted_changes(released, current - released, released)), len(ADDITIONS))

    def test_accepting_additions_does_not_accept_a_removal(self) -> None:
        released, accepted, current = {("old", "fn()")}, {("shipped", "fn()")}, {("old", "fn()"), ("new", "fn()")}
        accepted = listing.accept_additions(released, accepted, current)
        self.assertEqual(listing.unlisted_changes(released, accepted, current), ["no longer present: shipped: fn()"])
        self.assertEqual(len(listing.breaking_changes(released, current - released)), 1)
