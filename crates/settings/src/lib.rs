//! A member's settings. The server starts from them, and `etcdctl check switch` uses the same code to predict
//! whether it would.
//!
//! [`load`] uses the [`flag_table`] to read arguments, `ETCD_*` variables or a config file into [`Settings`], and
//! rejects inconsistent values. [`listeners`], [`retention`] and [`auth_token`] interpret the values that etcd
//! checks later in its start, and [`Settings::backups`] those of snapshots and the archive.
//! The crate reads files, but writes none, prints nothing and never ends the process.

pub mod auth_token;
mod backups;
pub mod command_line;
pub mod config_file;
pub mod environment;
pub mod feature_gates;
pub mod flag;
pub mod flag_table;
pub mod listeners;
mod load;
pub mod log_options;
mod note;
pub mod retention;
pub mod retired;
mod settings;
pub mod validation;
pub mod yaml;

pub use backups::{Backups, DEFAULT_SNAPSHOT_DIR};
pub use load::{Host, LoadError, load};
pub use note::{Log, Note};
pub use settings::{DEFAULT_CLIENT_URL, DEFAULT_NAME, DEFAULT_PEER_URL, Settings, TlsSettings};
