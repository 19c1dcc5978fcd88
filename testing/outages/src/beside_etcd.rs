//! Runs one bad situation on Go's etcd and on Kelson, and fails if Kelson serves less or answers worse.

use std::thread;

use support::failure::{During, Outcome, fail};

use crate::Site;

/// The service that clients got in a situation. The variants are ordered from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    /// An answer was wrong, or data was destroyed.
    Wrong,
    /// The member stopped, or refused or did not answer a request.
    Refused,
    /// Every request got the right answer.
    Right,
}

impl Service {
    pub fn right_if(is_served: bool) -> Service {
        if is_served { Service::Right } else { Service::Refused }
    }
}

/// Runs `situation` on both programs at once. Kelson's service must be at least etcd's, and at least `least`.
///
/// `situation` returns an error only if its set-up fails. It guards checks of Kelson's own features with
/// [`Site::is_kelson`].
pub fn compare(site: &Site, least: Service, situation: impl Fn(&Site) -> Outcome<Service> + Sync) -> Outcome {
    let (ours, etcd) = thread::scope(|scope| {
        let etcd = scope.spawn(|| situation(&site.on_etcd()));
        (situation(site), etcd.join())
    });
    let Ok(etcd) = etcd else { return fail("the run on etcd panicked") };
    let (ours, etcd) = (ours.during("on Kelson")?, etcd.during("on etcd")?);
    println!("       {}: etcd {etcd:?}, Kelson {ours:?}", site.name);
    if ours < etcd.max(least) {
        return fail(format!("Kelson's service is {ours:?}; etcd's is {etcd:?}, and {least:?} is required"));
    }
    Ok(())
}

impl Site {
    pub fn is_kelson(&self) -> bool {
        self.programs != self.etcd_programs
    }

    /// Returns a site with Go's programs, and a directory of its own.
    fn on_etcd(&self) -> Site {
        let (programs, dir) = (self.etcd_programs.clone(), self.dir.with_extension("etcd"));
        Site { programs, dir, out: None, ..self.clone() }
    }
}
