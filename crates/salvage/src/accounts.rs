//! Keeps a recovery from turning authentication off, and reports lost changes to users and roles.

use apply::{Command, Request};
use raft::{Entry, Index};

use crate::image::Image;
use crate::log::Log;
use crate::report::{Report, count};
use crate::requests::{Operations, changes_admission, command, request};

/// The lowest auth revision at which authentication can be on. The revision starts at 1, and adding the user root and
/// granting its role each raise it.
const ENABLED_REVISION_MIN: u64 = 3;

/// The latest states outside the log in which authentication was on.
#[derive(Default)]
pub(crate) struct LastEnabled {
    /// The applied index of the latest such image.
    pub index: Option<Index>,
    /// The highest auth revision in such a page of the database file. The page's applied index may be lost.
    pub auth_revision: Option<u64>,
}

impl LastEnabled {
    /// Returns whether `image` has authentication off, although a source shows that it was on later.
    pub fn rules_out(&self, image: &Image, log: &Log) -> bool {
        let applied = image.applied().index;
        // Turning authentication off raises the auth revision. Turning it on does not.
        let is_in_later_page = self.auth_revision >= Some(image.tables.auth_revision().unwrap_or(0));
        !image.tables.is_auth_enabled()
            && (is_in_later_page
                || self.index > Some(applied)
                || unapplied(log, applied).filter_map(request).any(|it| shows_auth_on(&it)))
    }
}

fn unapplied(log: &Log, applied: Index) -> impl Iterator<Item = &Entry> {
    log.after(applied).iter().chain(log.unverified.iter().filter(move |entry| entry.index > applied))
}

fn shows_auth_on(request: &Request) -> bool {
    // With --client-cert-auth, etcd logs a certificate's name as the user even while authentication is off.
    let is_of_user = !request.caller.user.is_empty() && request.caller.auth_revision >= ENABLED_REVISION_MIN;
    is_of_user
        || matches!(request.command, Command::Auth(auth::Command::Enable(_) | auth::Command::Authenticate(_)))
}

/// Returns whether authentication is on in `image`, or one of the `later` entries turns it on.
pub(crate) fn is_or_will_be_on(image: &Image, later: &[Entry]) -> bool {
    let enables = |command| matches!(command, Command::Auth(auth::Command::Enable(_)));
    image.tables.is_auth_enabled() || later.iter().filter_map(command).any(enables)
}

/// Returns whether the entries write keys, and none of them comes from a user or concerns authentication.
pub(crate) fn shows_auth_off(entries: &[Entry]) -> bool {
    let mut requests = entries.iter().filter_map(request);
    entries.iter().any(|entry| !Operations::of(entry).puts.is_empty())
        && requests.all(|it| !shows_auth_on(&it) && !matches!(it.command, Command::Auth(_)))
}

/// Adds a note if the recovered `image` lacks changes to users or roles, or may lack some.
pub(crate) fn note_lost_changes(image: &Image, log: &Log, report: &mut Report) {
    let applied = image.applied().index;
    let is_change = |command: Command| matches!(command, Command::Auth(_)) && changes_admission(&command);
    let verb = if unapplied(log, applied).filter_map(command).any(is_change) {
        "are"
    } else if report.unreadable_entries > 0 || log.end < applied {
        "may be"
    } else {
        return;
    };
    let advice = match image.tables.is_auth_enabled() {
        true => "Old passwords and revoked permissions may work again: check them after the start",
        false => {
            "Authentication will be OFF: if it was on, pass a newer backup, or enable it before clients can connect"
        }
    };
    let index = count(applied.0);
    report
        .notes
        .push(format!("changes to users, roles or passwords after log entry {index} {verb} lost. {advice}"));
}
