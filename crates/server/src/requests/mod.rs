//! The methods of [`server::Server`], which `api` and `peer` call. The doc of `Server` lists the files.

pub mod access;
mod backups;
mod diagnosis;
mod downgrade;
pub mod from_peers;
mod leadership;
pub mod leases;
mod maintenance;
pub mod members;
mod old_txns;
mod passwords;
mod propose;
pub mod reads;
mod repair;
pub mod server;
mod space;
mod space_conditions;
mod strangers;
mod usage;
mod users;
mod writes;
