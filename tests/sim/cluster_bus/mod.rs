//! Clusters of several machines on a virtual network: they are made as redis-cli makes them, lose nodes and links, and heal.

mod checks;
mod faults;
mod inbound;
mod life;
mod moves;
mod network;
