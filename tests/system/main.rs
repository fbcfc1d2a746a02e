//! Tests of real processes: servers, clusters, sentinels, the command line, packages and the manual's examples.

#[cfg(target_os = "linux")]
mod address_space;
mod audit_log;
mod check;
mod cluster;
mod cluster_tool;
mod connections;
mod copies;
mod data_files;
mod deploy;
mod dev_scripts;
mod exposure;
mod features;
mod foreign_files;
#[cfg(target_os = "linux")]
mod full_disk;
mod http;
mod image;
mod included_users;
mod included_values;
mod info_lines;
mod invalidator;
mod lazyfree;
mod load;
mod logging;
mod manual;
mod package;
mod process;
mod quick_build;
mod relative_dir;
mod replay;
mod replication;
mod roles;
mod safe_defaults;
mod sentinel;
#[cfg(target_os = "linux")]
mod shared_faults;
#[cfg(target_os = "linux")]
mod stalled_disk;
mod tls;
mod tools;
mod upgrade;
mod uptime;

#[path = "../support/client.rs"]
mod client;
#[path = "../support/environment.rs"]
mod environment;
#[path = "../support/executable.rs"]
mod executable;
#[path = "../support/info.rs"]
mod info;
#[path = "../support/s3.rs"]
mod s3;
#[path = "../support/scripts.rs"]
mod scripts;
#[path = "../support/server.rs"]
mod server;
#[path = "../support/six.rs"]
mod six;
#[cfg(target_os = "linux")]
#[path = "../support/slow_disk.rs"]
mod slow_disk;
#[path = "../support/wait.rs"]
mod wait;
