//! Checks the member's certificates periodically, and reports their troubles as conditions.

use std::path::Path;
use std::time::Duration;

use server::{Condition, ConditionKind, Server};
use transport::tls::{CertificateTrouble, CertificatesInUse, Validity};

const INTERVAL: Duration = Duration::from_secs(2);

pub async fn check_periodically(in_use: CertificatesInUse, server: Server) {
    loop {
        let checked = in_use.clone();
        let Ok(troubles) = tokio::task::spawn_blocking(move || checked.check()).await else { return };
        let conditions = troubles.into_iter().map(|trouble| describe(trouble, &server.config().data_dir));
        server.conditions().replace(ConditionKind::Certificate, conditions);
        server.next_beat(INTERVAL).await;
    }
}

fn describe(trouble: CertificateTrouble, data_dir: &Path) -> Condition {
    let condition = |message, help: &str, file: &Path, role: &str| {
        let file = file.display().to_string();
        Condition::new(ConditionKind::Certificate, message, help)
            .about(format!("{role} {file}"))
            .with("file", file)
    };
    match trouble {
        CertificateTrouble::Unreadable { file, error } => {
            let help = "the old certificate stays in use, but a restart would fail: write a matching certificate \
                        and key that this process may read";
            condition("certificate cannot be reloaded", help, &file, "new certificate").with("error", error)
        }
        CertificateTrouble::Validity { file, is_authority, subject, state, period: (start, end) } => {
            let message = match state {
                Validity::Expired => "certificate has expired",
                Validity::NotYetValid => "certificate is not valid yet",
                Validity::ExpiresSoon => "certificate expires soon",
            };
            let help = if state == Validity::NotYetValid {
                "check this machine's clock with timedatectl; if it is right, issue the certificate again"
            } else if is_authority {
                "add a new authority to this file on all members and clients, restart the members one at a time, \
                 then renew the certificates that the old one signed"
            } else if file.starts_with(data_dir.join("fixtures")) {
                "auto TLS made this certificate: delete the file and restart the member to get a new one"
            } else {
                "replace the file and its key (under kubeadm: kubeadm certs renew all); this member needs no restart"
            };
            let condition =
                condition(message, help, &file, if is_authority { "authority" } else { "certificate" });
            let condition = if state == Validity::Expired { condition.failing_requests() } else { condition };
            condition.with("issued-to", subject).with("not-before", start).with("not-after", end)
        }
    }
}
