//! Unavailability per fault: the longest time without an acknowledged write.

use std::time::Duration;

/// The measurements for one fault.
#[derive(Clone)]
pub struct Gap {
    pub fault: String,
    /// Longest gap over all masters together.
    pub all: Duration,
    /// Longest gap for each master separately.
    pub each: Vec<Duration>,
    /// Highest latency of a patient writer, on the masters that the fault did not target.
    pub patient: Duration,
    pub slowest_write: String,
    /// Writes that failed or timed out.
    pub refused: usize,
    /// Longest scheduling delay of an idle thread in the harness. Shorter gaps are noise.
    pub stall: Duration,
}

/// Formats the gaps of one run.
pub fn table(gaps: &[Gap]) -> String {
    let mut lines = vec![format!(
        "{:44} {:>8}  {:>23}  {:>8}  {:>7}  {:>6}",
        "fault", "no write", "through each master", "longest", "refused", "stall"
    )];
    for gap in gaps {
        let each: Vec<String> = gap.each.iter().map(|gap| secs(*gap)).collect();
        lines.push(format!(
            "{:44} {:>8}  {:>23}  {:>8}  {:>7}  {:>6}",
            gap.fault,
            secs(gap.all),
            each.join(" "),
            secs(gap.patient),
            gap.refused,
            secs(gap.stall)
        ));
    }
    lines.push(
        "seconds; no write: longest time without one acknowledged write; longest: one write of a client that waits"
            .to_owned(),
    );
    lines.join("\n")
}

/// Formats the gaps of both runs side by side.
pub fn side_by_side(reference: &[Gap], ours: &[Gap]) -> String {
    let mut lines = vec![format!(
        "{:44} {:>11} {:>8}   {:>13} {:>8}",
        "fault", "etcd 3.7.5", "Kelson", "longest: etcd", "Kelson"
    )];
    for gap in reference {
        let other = ours.iter().find(|other| other.fault == gap.fault);
        let of = |value: fn(&Gap) -> Duration| other.map_or("-".to_owned(), |gap| secs(value(gap)));
        lines.push(format!(
            "{:44} {:>11} {:>8}   {:>13} {:>8}",
            gap.fault,
            secs(gap.all),
            of(|gap| gap.all),
            secs(gap.patient),
            of(|gap| gap.patient)
        ));
    }
    lines
        .push("seconds without one acknowledged write; longest: one write of a client that waits".to_owned());
    lines.join("\n")
}

pub fn secs(time: Duration) -> String {
    format!("{:.2}", time.as_secs_f64())
}
