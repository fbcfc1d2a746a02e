//! The tests of real processes that the basic tier runs. Their own binary saves that tier from compiling the others.

mod cluster {
    mod fast_failover;
    mod shutdown;
}

#[path = "../support/client.rs"]
mod client;
#[path = "../support/info.rs"]
mod info;
#[path = "../support/server.rs"]
mod server;
#[path = "../support/six.rs"]
#[allow(dead_code)] // The other tests of `system` use the rest.
mod six;
#[path = "../support/wait.rs"]
mod wait;
