//! Tests against other software: reference servers, client libraries and frameworks.

mod client_mix;
mod clients;
mod differential;
mod frameworks;
mod interchange;
mod older_replicas;
mod sweep;

#[path = "../support/client.rs"]
mod client;
#[path = "../support/environment.rs"]
mod environment;
#[path = "../support/info.rs"]
mod info;
#[path = "../support/scripts.rs"]
mod scripts;
#[path = "../support/server.rs"]
mod server;
#[path = "../support/six.rs"]
#[allow(dead_code)]
mod six;
#[path = "../support/suite.rs"]
mod suite;
#[path = "../support/wait.rs"]
mod wait;
