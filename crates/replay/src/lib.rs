//! Applies log entries to a database file, without a member.
