//! The one-line form of a condition, which `/readyz?verbose` and `etcdctl endpoint status` print.

use std::fmt;

use crate::etcdserverpb::Condition;

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let details = self.details.iter().filter(|detail| !detail.value.is_empty());
        let details: Vec<String> =
            details.map(|detail| format!("{}: {}", detail.name, detail.value)).collect();
        write!(f, "{} for {} ({}); help: {}", self.message, self.since, details.join("; "), self.help)
    }
}
