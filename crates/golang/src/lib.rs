//! Go behaviour that is visible in the input and output of etcd and its tools: numbers, durations, quoted
//! strings, JSON, URLs, OS error texts and tables.
//!
//! Rust's libraries for these formats accept other inputs than Go's, and word their errors differently.

pub mod csv;
pub mod duration;
pub mod json;
pub mod lookup;
pub mod net_url;
pub mod number;
pub mod pem;
pub mod quote;
pub mod resolve;
pub mod space;
pub mod system_error;
pub mod table;
pub mod url;
