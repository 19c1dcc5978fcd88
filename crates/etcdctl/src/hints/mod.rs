//! Chooses the hint for an error. [`cobra::hint`] formats it.
//!
//! Errors are recognised by etcd's texts, which are part of its API.

pub mod connections;

use cobra::{Exit, hint};
use membership::Repair;

const SEE_STATUS: &str = "run \"etcdctl endpoint status\" on each member to see its leader and its problems";
const SEE_IDS: &str = "use the ID from the first column of \"etcdctl member list\"";

/// Parts of error texts, each with its hint. The first match applies.
const HINTS: &[(&str, &str)] = &[
    (
        "database space exceeded",
        "a database has reached its quota, or a disk is nearly full: \"etcdctl endpoint status --cluster\" gives the \
         cause and the next step, and \"etcdctl top\" shows what fills the store. \
         With Go's etcd, delete any unneeded keys, run \"etcdctl compaction REVISION\" with the revision from \
         \"etcdctl endpoint status -w fields\", then \"etcdctl defrag --cluster\" and \"etcdctl alarm disarm\"",
    ),
    (
        "etcdserver: too many requests",
        "the member is overloaded: try again, and read large ranges in pages with --limit",
    ),
    (
        "etcdserver: corrupt cluster",
        "the members' data differ: compare them with \"etcdctl endpoint hashkv --cluster\"",
    ),
    (
        "not enough started members",
        "the change would leave no quorum: start or remove the members that \"etcdctl member list\" shows as unstarted",
    ),
    (
        "etcdserver: invalid downgrade target version",
        "the target must be one minor release below the cluster's version, which the path /version of a client URL \
         shows. That version rises a few seconds after the last member has changed",
    ),
    (
        "etcdserver: user name not found",
        "\"etcdctl user list\" shows the users. Without --user, the caller is the common name of the certificate in \
         --cert, and that user must exist too",
    ),
    ("bad member ID arg", SEE_IDS),
    ("etcdserver: member not found", SEE_IDS),
    ("etcdserver: no leader", SEE_STATUS),
    ("etcdserver: request timed out", SEE_STATUS),
];

/// Parts of error texts, each with the start of a hint that ends in the steps to replace a member.
const BEFORE_REPLACEMENT: &[(&str, &str)] = &[
    (
        "etcdserver: unhealthy cluster",
        "a member is down, or connected only seconds ago: find it with \"etcdctl endpoint health --cluster\". To \
         replace a lost member",
    ),
    ("Peer URLs already exists", "a member has this URL. To replace that member"),
];

/// Adds a hint to the error that ends a command.
pub fn explain(exit: Exit) -> Exit {
    let hint = exit.message.as_deref().and_then(|message| for_error(message, None));
    exit.with_hint(hint)
}

/// Adds a hint to a message about the failure of one endpoint.
pub fn explain_at(endpoint: &str, message: &str) -> String {
    hint::append(message, for_error(message, Some(endpoint)))
}

/// Returns the hint for an error of `endpoint`, or of all endpoints if it is `None`.
pub fn for_error(message: &str, endpoint: Option<&str>) -> Option<String> {
    if message.contains("context deadline exceeded") {
        return connections::explain_timeout(endpoint);
    }
    if message.contains("status: 404 Not Found") {
        return Some(connections::explain_not_found(endpoint));
    }
    if message.starts_with("Active Alarm(s)") {
        return Some(SEE_STATUS.to_owned());
    }
    if let Some(start) = lookup(BEFORE_REPLACEMENT, message) {
        return Some(format!("{start}: {}", Repair::replace_unknown()));
    }
    lookup(HINTS, message).map(String::from)
}

fn lookup(table: &[(&str, &'static str)], text: &str) -> Option<&'static str> {
    table.iter().find(|(part, _)| text.contains(part)).map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The suite `shells` of `testing/interop/cases` causes the other errors on real members.
    #[test]
    fn errors_of_larger_clusters_keep_their_text_and_name_a_command() {
        for (error, command) in [
            ("etcdserver: unhealthy cluster", "etcdctl endpoint health --cluster"),
            ("etcdserver: corrupt cluster", "etcdctl endpoint hashkv --cluster"),
            ("etcdserver: no leader", "etcdctl endpoint status"),
            ("etcdserver: request timed out, possibly due to connection lost", "etcdctl endpoint status"),
        ] {
            let message = explain(Exit::error(error)).message.unwrap();
            assert!(message.starts_with(error) && message.contains(command), "{message}");
        }
        assert_eq!(
            explain(Exit::error("etcdserver: key not found")),
            Exit::error("etcdserver: key not found")
        );
    }
}
