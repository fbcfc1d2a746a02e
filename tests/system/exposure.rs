//! What a client or a node without credentials gets from every port, for every shipped way to start Russet. The cases
//! are in `chart/exposure.py`, which runs each server in a network namespace, and connects from another address.

use crate::deploy::{has_tool, run_in_namespaces};

fn check(way: &str) {
    run_in_namespaces("exposure.py", way);
}

#[test]
fn the_program_admits_no_stranger_without_a_waiver() {
    check("program");
}

#[test]
fn the_packages_admit_no_stranger() {
    check("packages");
}

#[test]
fn the_default_image_admits_no_stranger_without_a_waiver() {
    check("default_image");
}

#[test]
fn the_drop_in_image_waives_protected_mode_but_not_the_bus() {
    check("drop_in_image");
}

#[test]
fn compose_needs_secrets_and_admits_no_stranger() {
    check("compose");
}

#[test]
fn the_manifests_need_secrets_and_admit_no_stranger() {
    check("manifests");
}

#[test]
fn the_chart_admits_no_stranger_without_a_waiver() {
    if has_tool("RUSSET_TEST_HELM") {
        check("chart");
    }
}
