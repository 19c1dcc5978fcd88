//! The server of `etcdctl ui`. The page itself is in the folder `page`.
//!
//! The [`Monitor`] polls the members and publishes snapshots. `routes` answers the browser from the newest snapshot,
//! and reads keys from the member that the snapshot names. Every request passes the [`Guard`] first.
//!
//! The store receives only reads: Status, MemberList, Range, Watch, the usage call and `/metrics`. Even the list
//! of alarms is taken from Status, because the Alarm call appends to the log and needs a quorum.

mod assets;
mod cluster;
mod findings;
mod folder;
mod guard;
mod history;
mod http;
mod metrics;
mod monitor;
mod probe;
mod query;
mod repairs;
mod routes;
mod value;
mod watch;

pub use guard::Guard;
pub use http::serve;
pub use monitor::{Monitor, Scope};
pub use probe::is_refusal;
