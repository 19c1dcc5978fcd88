//! Code shared by the tests and the test programs. Never shipped. `README.md` lists the modules and shows a scenario.

#[cfg(feature = "cluster")]
pub mod certificates;
#[cfg(feature = "cluster")]
pub mod cluster;
pub mod failure;
pub mod guide;
pub mod hardware;
#[cfg(feature = "cluster")]
pub mod http;
pub mod image;
pub mod log;
#[cfg(feature = "cluster")]
pub mod member;
pub mod namespaces;
pub mod needs;
#[cfg(feature = "network")]
pub mod network;
pub mod ports;
pub mod process;
pub mod program;
pub mod random;
#[cfg(feature = "s3")]
pub mod s3;
pub mod slow_disk;
pub mod wait;
